// Package adaptertest is a conformance test suite for implementations of [queue.Source]. An adapter runs the whole
// suite from a single test:
//
//	func TestSourceConformance(t *testing.T) {
//		adaptertest.Run(t, adaptertest.Harness{
//			New:               newQueue, // creates an empty queue for each test case
//			VisibilityTimeout: 30 * time.Second,
//			Resolution:        time.Second,
//			FakeTime:          true,
//		})
//	}
//
// Each case runs as a subtest with its own queue, and its failure message starts with the guarantee that was violated.
// Cases that don't apply to your [queue.Capabilities], [Harness] or [Queue] are skipped, so run go test -v once and
// review what was skipped.
//
// With an in-process broker and [Harness].FakeTime, the suite takes about a second. With a real clock it has to wait
// for visibility timeouts to expire, so choose a short timeout. Run it both ways if you can, with the race detector
// enabled.
//
// This package's API is not promised: any release may change it.
//
// # What you must test yourself
//
//   - Broker failures and slow responses, including which errors wrap [queue.ErrMisconfigured].
//   - Interrupted dead-lettering, oversized dead letters, and whether a received dead letter still has its Identity and
//     original timestamp.
//   - Whether MaxRedeliveryAge and Window are right for your broker.
//   - Retry topics, rebalances among several workers, large backlogs, and limits that take hours to reach.
package adaptertest
