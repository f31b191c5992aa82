package main

import (
	"context"
	"fmt"
	"testing"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cost"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
)

// The estimate counts as a server does that bills as DynamoDB does.
func TestEstimateIsWhatIsBilled(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		for i, size := range []int{0, 100, 400, 2000, 10_000, 100_000} {
			before := r.server.Usage("claimonce").Write
			l := r.ledger(dedupe.Config{})
			key := dedupe.Key{Tenant: "acme", Operation: "refund", ID: fmt.Sprintf("%026d", i)}
			req, err := ledgertest.Engine(l).Request(key, []byte("1"))
			if err != nil {
				t.Fatal(err)
			}
			a, err := ledgertest.Engine(l).Claim(t.Context(), req)
			if err != nil {
				t.Fatal(err)
			}
			s := ledgertest.Run(t.Context(), a.Operation,
				func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
					return ledgertest.InStep(ctx, op, "charge", func(context.Context, string) (dedupe.Result, error) {
						return dedupe.Result{Body: basetest.Noise(size)}, nil
					})
				})
			if s.Err != nil {
				t.Fatal(s.Err)
			}
			got, want := cost.Load{Steps: 1, Result: size}.Writes(), float64(r.server.Usage("claimonce").Write-before)
			if got != want {
				t.Errorf("a result of %d bytes: estimated %v units, billed %v", size, got, want)
			}
		}
		r.does("estimate", exitUsage)
		r.does("estimate --rate 20", 0)
		r.does("estimate --rate 20 --result-size 10240 --window 29d --fifo", 0)
		r.golden("estimate")
	})
}
