package doctest_test

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func classifyLowBalance(r provider.Response) provider.Classification {
	var body struct{ Code string }
	_ = json.Unmarshal(r.Body, &body)
	switch body.Code {
	case "charge_disputed":
		return dedupe.Permanent
	case "balance_too_low":
		return func(err error) error { return dedupe.RetryAfter(dedupe.RetryWithNewKey(err), 90*time.Minute) }
	}
	return nil
}

func TestLowBalanceDeclineIsRetriedWithNewKeysUntilTopUp(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	decline := provider.Response{Status: http.StatusPaymentRequired, Body: []byte(`{"code":"balance_too_low"}`)}
	for _, recovery := range []dedupe.Recovery{dedupe.AtMostOnce(), dedupe.SameKey(24 * time.Hour)} {
		var topUp time.Time
		payments, declined := 0, map[string]bool{}
		pay := func(_ context.Context, key, _ string) (string, error) {
			if topUp.IsZero() {
				topUp = time.Now().Add(71 * time.Hour)
			}
			if declined[key] || time.Now().Before(topUp) {
				declined[key] = true
				return "", classifyLowBalance(decline)(errors.New("status 402"))
			}
			payments++
			return "po_1", nil
		}
		cfg := consumer.Config{Operation: "payout", Handler: consumer.Call(pay), Recovery: recovery}
		runMailJobFor(t, cfg, 80*time.Hour)
		if payments != 1 {
			t.Errorf("%v: got %d payments after %d declined keys, want 1", recovery, payments, len(declined))
		}
	}
}
