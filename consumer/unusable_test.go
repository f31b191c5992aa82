package consumer_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

func TestUSR06_UnusableRecordIsReported(t *testing.T) {
	failWith := func(err error) func(*rig) {
		return func(r *rig) {
			r.Store.Script(func(_, id string, _ store.Record) error {
				if id == "k" {
					return err
				}
				return nil
			}, nil)
		}
	}
	for name, spoil := range map[string]func(*rig){
		"damaged":      failWith(store.ErrDamaged),
		"newer schema": failWith(store.ErrNewerSchema),
		"fails alone":  failWith(errPlain),
		"fingerprint settings changed": func(r *rig) {
			r.Store.Put(r.abandoned("k", dedupe.Rerun, 1))
			r.Config.Ledger.Fingerprint.Volatile = []string{"/sent_at"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				var log page
				r.Config.Logger = slog.New(slog.NewTextHandler(&log, nil))
				spoil(r)
				r.Queue.Send(message("k", `{"amount":1}`))
				w := r.Start()
				defer w.Stop()
				for i := range 100 {
					r.Queue.Send(message(fmt.Sprint("good", i), `{"amount":1}`))
					elapse(10 * time.Second)
				}
				if got := strings.Count(log.String(), `WARN msg="a record cannot be used`); got != 1 {
					t.Errorf("got %d warnings, want 1:\n%s", got, log.String())
				}
				if got := w.Health().UnusableRecords; got != 1 {
					t.Errorf("got %d unusable records, want 1", got)
				}
				r.Store.Fail(nil)
				r.Store.Put(store.Record{Key: keyOf("k")})
				elapse(20 * time.Minute)
				if got := w.Health().UnusableRecords; got != 0 {
					t.Errorf("after the repair: got %d unusable records, want 0", got)
				}
			})
		})
	}
}
