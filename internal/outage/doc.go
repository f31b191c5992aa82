// Package outage notices that a provider or its search is failing, and delays payments while that lasts.
//
// Delaying a payment is the only thing that this package may do. It writes no operation's record, and it never shortens
// the wait that [rules.ResendAt] demands, so the promise of MaxSearchLag holds without it. Its rules are heuristics
// that limit the damage if a search lags for longer than was promised, and that keep payments out of an outage.
//
// The package is closed: a new heuristic must replace an old one.
//
// # Terms
//
//   - A burst is a period in which many calls of one step end with unknown outcomes.
//   - A control is a payment that succeeded during or after a burst, so a search that has caught up must find it.
//   - A probe is a held payment that is resent ahead of the others. Unlike other controls, it cannot come from a bank
//     that was healthy all along.
//   - A sample is one of the process's own recent successes, with or without a burst.
//
// # When a payment is resent
//
// A reconciler resends a payment with an unknown outcome only if all of the following are true, and a search that began
// afterward finds nothing:
//
//  1. MaxSearchLag has passed since its first lookup was due. That is the promise, which package rules keeps.
//  2. If every call failed during a burst, MaxSearchLag has also passed since the burst's last failure.
//  3. No burst holds the payment, or it is chosen as the probe. phase.go names what a burst waits for, and
//     [Burst.Judge] lists the payments that don't have to wait with it.
//  4. The lookup function does not miss all of the samples, and finds one of the payments that the record names, if any.
//
// A search that finds the payment settles it at any time, and so does an operator.
//
// # What each rule is for
//
// The figures count second payments with each rule switched on and off. They come from the release of format 1.3, in
// the set of random simulated incidents that needs the rule most, so compare them only within a row.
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
// burst.go, phase.go, verdict.go and count.go are pure. [Watch] adds the locks, the clock, the searches and the record
// that processes share, in watch.go and judge.go. samples.go and searchfirst.go each contain one rule.
package outage
