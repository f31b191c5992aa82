// Package outage model-checks the decision to hold unknown outcomes after a burst. It runs the real counter and the
// real verdicts through every way in which an outage can unfold, up to a bound.
//
// Five payments to one bank fail at once, and the model follows two of them that have paid. In each round of two
// minutes the bank may recover, its search may catch up, a new payment may go to it or to a healthy bank, a released
// payment may be retried, and each held one may be judged.
//
// # Assumptions
//
//   - The failing bank's search is frozen until it catches up completely, which it does only after the bank recovers.
//   - The outage is shorter than an hour, and a probe is retried before five more are released.
//   - All processes share one view of the burst. The rules' own tests check that views merge in any order.
package outage
