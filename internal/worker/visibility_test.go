package worker_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

func TestUSR01_NothingStartsAfterItsVisibilityEnded(t *testing.T) {
	for name, delay := range map[string]func(r *rig){
		"slow claim": func(r *rig) { r.Store.Takes = 35 * time.Second },
		"store outage": func(r *rig) {
			r.Store.Fail(errPlain)
			time.AfterFunc(35*time.Second, func() { r.Store.Fail(nil) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				r.Queue.Faults.Extend = func(m *queue.Message) error {
					if m.Receives == 1 {
						return errPlain
					}
					return nil
				}
				r.Config.Ledger.Lease = 5 * time.Minute
				delay(r)
				r.Handle = func(ctx context.Context, _ *dedupe.Operation, _ order) (string, error) {
					if consumer.FromContext(ctx).Receives == 1 {
						t.Error("the handler ran on the expired delivery")
					}
					return "done", nil
				}
				r.Queue.Send(message("k", `{"amount":1}`))
				r.Work(20 * time.Minute)
				r.WantRuns("k", 1)
				r.WantEmpty()
			})
		})
	}
}
