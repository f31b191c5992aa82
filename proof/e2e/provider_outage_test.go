package e2e_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

func TestUSR16_DefaultsOutlastAnHourOfProviderOutage(t *testing.T) {
	for _, kind := range []string{"standard", "FIFO"} {
		t.Run(kind, func(t *testing.T) {
			inCloud(t, func(t *testing.T, r *rig) {
				r.Config.Ledger.AttemptBound = 0
				if kind == "FIFO" {
					r.cloud.useFIFO("60", 100)
					r.cloud.toGroup("g", "k1", "k2")
				} else {
					r.cloud.maxReceives(100) // as in localstack/ and the Terraform module
					r.cloud.keyed("k1", `{"amount":1}`)
				}
				back := time.Now().Add(time.Hour)
				r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) {
					if time.Now().Before(back) {
						return "", dedupe.NotCommitted(errPlain)
					}
					return "done", nil
				}
				r.Work(time.Hour + 11*time.Minute)
				r.cloud.wantEmpty()
			})
		})
	}
}
