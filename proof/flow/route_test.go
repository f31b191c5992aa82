//go:build proof

package flow_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
)

// A route may run two mails at a time, and has thousands. Each one that a worker hands back loses one of its receives.
// With a receive limit of 100, each may go back 25 times, which makes 10,000 too slow to play.
func TestBacklogOfALimitedRouteMakesNoDeadLetter(t *testing.T) {
	t.Parallel()
	const each = time.Second
	for limit, mails := range map[int]int{5: 10_000, 100: 1_000} {
		title := fmt.Sprintf("%d jobs of a route with two handlers, receive limit %d", mails, limit)
		inCase(t, title, setup{maxReceives: limit, secondTier: true}, func(w *world) {
			route := func(name string, workers int) consumer.Route {
				return consumer.Route{
					Operation: name, Workers: workers,
					Handler: consumer.Call(w.callProvider), Recovery: dedupe.SameKey(72 * time.Hour),
				}
			}
			w.add(mails, each, "mail")
			w.add(1, payment, "refund")
			w.start(1, consumer.Config{
				RoutingKey: consumer.KeyField("/Kind"), Routes: []consumer.Route{route("mail", 2), route("refund", 0)},
			})
			ideal := time.Duration(mails) * each / 2
			w.atMost("time against the ideal", float64(w.paidAt("mail", mails, 4*ideal))/float64(ideal), 1.5)
			w.note("minutes that a refund behind them waits", w.paidAt("refund", 1, 4*ideal).Minutes())
			w.atMost("dead letters", float64(w.deadLetters()), 0)
		})
	}
}
