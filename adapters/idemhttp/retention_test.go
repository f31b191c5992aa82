package idemhttp_test

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/memstore"
)

// A customer tops up a wallet twice, 30 days apart, and always uses the same key. If the record expired while the
// provider still remembered the key, the provider would replay the old charge, and the handler would credit the wallet
// without collecting any money.
func TestReusedKeyNeverCreditsTwiceForOneCharge(t *testing.T) {
	t.Parallel()
	const day = 24 * time.Hour
	perStep := reconcile.Lookup(time.Minute, reconcile.SameKey("reserve", day), reconcile.SameKey("charge", 45*day),
		reconcile.SameKey("book", day))
	for name, c := range map[string]struct {
		recovery    dedupe.Recovery
		keyTTL      time.Duration
		wantCharges int
	}{
		"within the window": {dedupe.SameKey(day), day, 12},
		"beyond the window": {dedupe.SameKey(45 * day), 45 * day, 6},
		"for one step":      {perStep, 45 * day, 6},
		"forever":           {dedupe.SameKey(dedupe.Forever), dedupe.Forever, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var charges, credits int
				chargedAt := map[string]time.Time{}
				chargeCard := func(_ context.Context, key string) (string, error) {
					if at, seen := chargedAt[key]; !seen || time.Since(at) > c.keyTTL {
						chargedAt[key] = time.Now()
						charges++
					}
					return "ch_1", nil
				}
				topUp := func(ctx context.Context, op *dedupe.Operation, _ order) (string, error) {
					credits++
					return dedupe.Step(ctx, op, "charge", chargeCard)
				}
				h := newHarness(t, memstore.New())
				h.ServeInProcess(idemhttp.JSON(h.Middleware, "top-up", c.recovery, http.StatusCreated, topUp))
				for range 6 {
					h.Post()
					time.Sleep(30 * day)
					h.Post()
					time.Sleep(60 * day) // A duplicate restarts the window, so let that end too.
				}
				if credits != c.wantCharges || charges != c.wantCharges {
					t.Errorf("got %d credits for %d charges, want %d of each", credits, charges, c.wantCharges)
				}
			})
		})
	}
}
