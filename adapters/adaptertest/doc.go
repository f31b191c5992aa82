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
// Each test case is a subtest with its own queue. A failure begins with the broken guarantee.
//
// The suite skips test cases that do not apply. It goes by the source's [queue.Capabilities], by the [Harness], and by
// which functions of the [Queue] are nil. Read the skipped tests in go test -v once. Workers compete for single
// messages only if the source has a visibility timeout. With any other source, one worker plays both parts.
//
// Run a broker in the process on fake time ([Harness.FakeTime]), and the suite takes about a second.
// On real time the checks wait for visibility timeouts, so choose a short one.
// That weakens the checks that a message returns at once. Use both kinds of time if you can.
//
// A hanging call is a failure. If it hangs for over a day of fake time, synctest also panics.
//
// If a server is known to fail a case, list it in [Harness.KnownFailures] with the reason.
//
// This package's API is not promised: any release may change it.
//
// # What is not tested
//
//   - Failing brokers: errors, late responses, repeated calls, a broken configuration,
//     and which errors wrap [queue.ErrMisconfigured].
//   - Contexts that end during a call, except for Receive.
//   - Dead letters that are interrupted, too large or no longer held, and whether the copy keeps its group.
//   - Whether Settle reports that a nacked message has moved elsewhere, such as to a retry topic.
//   - [queue.Settlement].History, and whether a received dead letter has its Identity.
//   - Whether MaxRedeliveryAge and Window are right for the broker.
//     MaxRedeliveryAge is only compared with the harness's number.
//   - When and where an abandoned message returns. The suite only checks that it is not lost.
//   - Rebalances beyond one [Queue.Revoke], and more than two workers (more than one without a visibility timeout).
//   - The order of messages without a group, and more than ten messages of a group in one batch.
//   - Sizes beyond [Harness.MaxBodyBytes] and [Harness.MaxAttributeBytes], and more than fifty messages.
//   - More than 40 extensions of a message (5 on real time), and limits that take hours to reach.
//   - LastPoll of an idle queue on real time, unless [Harness.MaxPollTime] is set.
//   - Speed, memory and data races. Run the suite with the race detector too.
package adaptertest
