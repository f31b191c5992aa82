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

// operate plays an operator who checks the list now and then. If the provider cannot void keys, a refund that was once
// unknown and is later declined needs a person, because an earlier request might still be paid. This operator knows the
// customer's account and resolves such refunds as failed.
func operate(ctx context.Context, ledger *dedupe.Ledger, b *book) {
	for retry.Sleep(ctx, 5*time.Second) {
		for page, first := "", true; first || page != ""; first = false {
			list, err := (*engine.Ledger)(ledger).List(ctx, store.Query{Attention: true, Page: page, Limit: 100})
			if err != nil {
				break
			}
			for _, r := range list.Records {
				rec, err := ledger.Load(ctx, r.Key)
				if err != nil || rec.State != store.StateUnknown ||
					!strings.Contains(rec.Reason, psp.ErrDeclined.Error()) {
					continue
				}
				if _, err := decision.Resolve(ctx, ledger, rec, "the campaign's operator",
					"declined", store.StateFailed, nil); err == nil {
					b.hear(fmt.Sprintf("%s %s operator failed", saysSettled, rec.Key.ID))
				}
			}
			page = list.Next
		}
	}
}
