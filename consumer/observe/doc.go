// Package observe lets you try claimonce on real traffic without changing what your handlers do.
//
//	var tally observe.Tally
//	cfg.ObserveOnly = observe.Only("trial until the end of the month") // a consumer.Config
//	cfg.Observe = tally.Observe
//	...
//	fmt.Print(tally.Counts())
//
// Every delivery runs its handler, even if its key is missing, its record is completed or the store is down.
// So duplicates still take effect. [consumer.Event].WouldHave says what the consumer would otherwise have done.
//
// # What happens to a message
//
// The handler alone decides: nil acks, [dedupe.Permanent] dead-letters, and any other error nacks with a back-off.
// A body that cannot be decoded is nacked too, until the broker's own limit moves it away.
//
// Groups keep their order, but duplicates run side by side. A handler that outlasts the broker's longest visibility
// timeout (12 hours on SQS) is started a second time.
//
// # What a slow store costs
//
// The claim, each Begin and the outcome wait at most one second each. After one Begin has failed, later ones don't
// wait. After three failed claims in a row, messages pass without a claim until the store answers again.
// Health does not show such an outage, but [WouldHave].Waited does.
//
// Begin always returns its step. If the message has no usable key or body, the step's key comes from the message id.
// A path check in a group is dropped if it cannot be answered in time, so that no handler waits behind it.
//
// # Switching over
//
// The records are real, so operations completed now are recognised later. When a handler succeeds, it also resolves a
// record that an earlier delivery left unknown. People must resolve the rest: see docs/adopting.md.
package observe
