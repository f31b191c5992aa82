package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/store"
)

// operate plays an operator who checks the list now and then. Two kinds of declined refund need a person:
//   - It was unknown before, and the provider cannot void keys. An earlier request might still be paid.
//   - Its hold was made, so it is half done.
//
// This operator knows the customer's account, and resolves such refunds as failed.
func operate(ctx context.Context, ledger *dedupe.Ledger, b *book) {
	for retry.Sleep(ctx, 5*time.Second) {
		for page, first := "", true; first || page != ""; first = false {
			list, err := (*engine.Ledger)(ledger).List(ctx, store.Query{Attention: true, Page: page, Limit: 100})
			if err != nil {
				break
			}
			for _, r := range list.Records {
				rec, err := ledger.Load(ctx, r.Key)
				waits := rec.State == store.StateUnknown || rec.State == store.StateRetryable && rec.HalfDone()
				if err != nil || !waits || !strings.Contains(rec.Reason, psp.ErrDeclined.Error()) {
					continue
				}
				if _, err := decision.Resolve(ctx, ledger, rec, "the campaign's operator",
					"declined", store.StateFailed, nil); err == nil && rec.State == store.StateUnknown {
					b.hear(fmt.Sprintf("%s %s operator failed", saysSettled, rec.Key.ID))
				}
			}
			page = list.Next
		}
	}
}
