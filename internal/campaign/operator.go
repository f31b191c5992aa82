package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/psp"
	"github.com/claimonce/claimonce/operator"
)

// operate is the person who looks at the operators' list now and then. A refund whose outcome was unknown once and that is declined afterwards is left
// to people, where the provider cannot void keys: an earlier request might still be paid, as far as a program can know. This person
// knows the customer's account: it settles them as failed.
func operate(ctx context.Context, ledger *dedupe.Ledger, b *book) {
	for wait(ctx, 5*time.Second) {
		for page, first := "", true; first || page != ""; first = false {
			list, err := ledger.List(ctx, dedupe.Query{Attention: true, Page: page, Limit: 100})
			if err != nil {
				break
			}
			for _, r := range list.Records {
				rec, err := ledger.Load(ctx, r.Key)
				if err != nil || rec.State != dedupe.StateUnknown || !strings.Contains(rec.Reason, psp.ErrDeclined.Error()) {
					continue
				}
				if _, err := operator.Resolve(ctx, ledger, rec, "the campaign's operator", "declined", dedupe.StateFailed, nil); err == nil {
					b.hear(fmt.Sprintf("%s %s operator failed", saysSettled, rec.Key.ID))
				}
			}
			page = list.Next
		}
	}
}
