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
			r.store.script(func(_, id string, _ store.Record) error {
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
			r.store.put(r.abandoned("k", dedupe.Rerun, 1))
			r.cfg.Ledger.Fingerprint.Volatile = []string{"/sent_at"}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *rig) {
				var log page
				r.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
				spoil(r)
				r.queue.send(message("k", `{"amount":1}`))
				w := r.start()
				defer w.stop()
				for i := range 100 {
					r.queue.send(message(fmt.Sprint("good", i), `{"amount":1}`))
					elapse(10 * time.Second)
				}
				if got := strings.Count(log.String(), `WARN msg="a record cannot be used`); got != 1 {
					t.Errorf("got %d warnings, want 1:\n%s", got, log.String())
				}
				if got := w.Health().UnusableRecords; got != 1 {
					t.Errorf("got %d unusable records, want 1", got)
				}
				r.store.fail(nil)
				r.store.put(store.Record{Key: keyOf("k")})
				elapse(20 * time.Minute)
				if got := w.Health().UnusableRecords; got != 0 {
					t.Errorf("after the repair: got %d unusable records, want 0", got)
				}
			})
		})
	}
}
