package reconcile_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// What cannot be sent is tried less and less often, and what never can be is left to people, who are told once.
func TestWhatCannotBeSent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		err         error
		lost        bool // what is to be sent is no longer in the store
		least, most int
	}{
		"for now":          {errors.New("no route"), false, 12, 20},
		"since it is lost": {nil, true, 1, 1},
		"as it is set up":  {fmt.Errorf("%w: no such queue", dedupe.ErrSetup), false, 1, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w, records := &watch{}, memory.New()
				l := ledgerWith(t, records, dedupe.AtLeastOnce(), dedupe.Config{
					Sender: outbox.SendFunc(func(context.Context, store.Dispatch) error {
						return c.err
					}),
				})
				ledgertest.Run(t.Context(), claim(t, l, 1).Operation,
					func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
						return dedupe.Result{}, outbox.Send(ctx, op, dedupe.Outgoing{To: "q", Body: []byte("one")})
					})
				if c.lost {
					loseOutgoing(t, records, keyOf(1))
				}
				time.Sleep(5 * time.Minute)
				r := newRunner(t, l, lookUp(newBank().lookUp),
					with(func(c *config) { c.ScanEvery, c.Observe = 10*time.Minute, w.observe }))
				stop := running(t, r)
				time.Sleep(10 * time.Hour)
				r.Hint(keyOf(1))
				time.Sleep(time.Second)
				stop()
				if n := w.of(reconcile.KindNotSent); n < c.least || n > c.most {
					t.Errorf("tried %d times in ten hours, want %d to %d", n, c.least, c.most)
				}
				for i := 2; i < len(w.at); i++ {
					if gap, before := w.at[i].Sub(w.at[i-1]), w.at[i-1].Sub(w.at[i-2]); gap < before {
						t.Errorf("pause %d is %v after %v, want none that is shorter", i, gap, before)
					}
				}
			})
		})
	}
}

func loseOutgoing(t *testing.T, records store.Store, key dedupe.Key) {
	t.Helper()
	rec, err := records.Load(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	was := rec.Revision
	rec.Revision, rec.Result.Outgoing = "lost", nil
	if _, err := records.Swap(t.Context(), key, store.AtRevision(was), rec); err != nil {
		t.Fatal(err)
	}
}
