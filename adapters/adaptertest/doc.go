// Package adaptertest checks that a [queue.Source] keeps its contract. An adapter needs one test:
//
//	func TestSourceKeepsTheContract(t *testing.T) {
//		adaptertest.Run(t, adaptertest.Harness{
//			New:               newQueue, // an empty queue: how to open a source on it, and how to send to it
//			VisibilityTimeout: 30 * time.Second,
//			Resolution:        time.Second,
//			FakeTime:          true,
//		})
//	}
//
// Each case is a subtest with its own queue, and a failure begins with the broken guarantee. The suite skips the cases
// that don't apply to your [queue.Capabilities], [Harness] and [Queue], so read the output of go test -v once.
//
// With a broker in the test's process and [Harness].FakeTime, the suite takes about a second. On real time it waits for
// visibility timeouts, so choose a short one. Use both if you can, and turn on the race detector.
//
// This package's API is not promised: any release may change it.
//
// # What you must test yourself
//
//   - A broker that fails or responds late, and which errors wrap [queue.ErrMisconfigured].
//   - Dead letters that are interrupted or too large, and whether a received one has its Identity and its original
//     time.
//   - Whether MaxRedeliveryAge and Window are right for your broker.
//   - Retry topics, rebalances among several workers, large backlogs, and limits that take hours to reach.
package adaptertest
