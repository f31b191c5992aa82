// Package outage model-checks the two rules that keep a lagging search from causing a second payment.
//
// # MaxSearchLag
//
// The real client and reconciler play every story of a payment with up to three failed calls. Each call is lost, or
// pays and shows up at once, or pays and shows up after exactly MaxSearchLag, and its process may crash. A story runs
// with and without a burst and a success that the search shows, under Lookup and Void, and with a patient and an
// impatient caller. It runs through Do, and through a worker as an ordered message that is days old. The payment must
// be made exactly once, also with the heuristics of package outage switched off.
//
// The stories with up to two failed calls also run at a bank that declines. If it declines every request, the operation
// must fail without an operator, unless its message is ordered. If it declines only a repeat of a payment, the
// operation must never fail, even if the search lags for twice the stated time.
//
// # The hold after a burst
//
// The real counter and the real verdicts run through every way in which an outage can unfold, up to a bound.
//
// Five payments to one bank fail at once, and the model follows two of them that have paid. In each round of two
// minutes the bank may recover, its search may catch up, a new payment may go to it or to a healthy bank, a released
// payment may be retried, and each held one may be judged.
//
// That model assumes the following:
//
//   - The failing bank's search is frozen until it catches up completely, which it does only after the bank recovers.
//   - The outage is shorter than an hour, and a probe is retried before five more are released.
//   - All processes share one view of the burst. The rules' own tests check that views merge in any order.
package outage
