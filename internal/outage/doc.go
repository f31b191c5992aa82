// Package outage notices that a provider or its search is failing, and delays payments while that lasts.
//
// Delaying a payment is the only thing that this package may do. It writes no operation's record, and it never shortens
// the wait that [rules.ResendAt] demands, so the promise of MaxSearchLag holds without it. Its rules are heuristics
// that limit the damage if a search lags for longer than was promised, and that keep payments out of an outage.
//
// Don't add to these rules. A new heuristic must replace an old one.
//
// # Terms
//
//   - A burst is a period in which many calls of one step end with unknown outcomes.
//   - A control is a payment that succeeded during or after a burst, so a search that has caught up must find it.
//   - A probe is a held payment that is resent ahead of the others. It is one of the burst's own payments, so it
//     rarely belongs to a bank that was healthy all along, as other controls may.
//   - A sample is one of the process's own recent successes, with or without a burst. If the lookup function misses
//     all of them, the waiting record is marked with the keys of three; see [rules.MarkMissed].
//
// # When a payment is resent
//
// A reconciler resends a payment with an unknown outcome only if all of the following are true, and a search that began
// afterward finds nothing:
//
//  1. MaxSearchLag has passed since its lease expired and maxLatency passed. That is the promise, which the
//     reconciler keeps whatever this package says.
//  2. If every call failed during a burst that is still open, MaxSearchLag has also passed since its last failure.
//  3. No burst holds the payment, or it is chosen as the probe. phase.go names what a burst waits for, and the method
//     exempts lists the payments that don't have to wait with it.
//  4. The lookup function does not miss all of the samples. If the record is marked, it finds one of those payments.
//
// With the default MaxSearchLag, a payment has waited for so long by then that it is exempt once the search shows the
// controls. A probe is needed mainly if no other payment has succeeded, or if MaxSearchLag is short.
//
// Under reconcile.Void, the lookup function also makes the provider reject a payment's key, so it must not be called
// for a control or a sample. Conditions 1 and 2 still apply, and [Burst.JudgeVoid] replaces the others.
//
// A search that finds the payment settles it at any time, and so does an operator.
//
// # What each rule is for
//
// The figures count second payments with each rule switched on and off. Each row comes from the set of 50 to 100
// random simulated incidents that needs its rule most, so compare the figures only within a row.
//
//	rule                       file            on   off  protects against
//	noticing bursts            count.go        28   648  everything that the next four rules do
//	restarting the wait        verdict.go      28   137  a search that begins to catch up only after the outage
//	the hold                   phase.go       419   603  a search that lags for longer than MaxSearchLag
//	its probe                  verdict.go      28   308  a healthy bank that vouches for a failing one
//	the shared record          watch.go       419   475  lookups in a process that has not seen the burst
//	the test of the lookup     samples.go       7    45  a lookup function that can never find a payment
//
// The search before sending, in searchfirst.go, prevents no second payment by itself. It keeps payments from becoming
// unknown, so that they don't have to wait at all.
//
// # Reading order
//
// burst.go, phase.go, verdict.go and count.go use no locks, clocks or I/O. [Watch] adds those, and the record that
// processes share, in watch.go and judge.go. samples.go and searchfirst.go each contain one rule. Durations are given
// in minutes at a [rules.Pace], which is a real minute except in tests. A record's Lease.HeartbeatAt, its worker's last
// write, stands for the time of its call.
package outage
