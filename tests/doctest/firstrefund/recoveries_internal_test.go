package firstrefund

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/testkit/fakebank"
)

// simulatedBank adapts a fakebank.Provider to Bank.
type simulatedBank struct{ *fakebank.Provider }

func (b simulatedBank) Refund(_ context.Context, reference string, r Refund) (Entry, error) {
	id, err := b.Pay(reference, r.Charge)
	return Entry{ID: id, Status: "paid"}, err
}

func (b simulatedBank) Search(_ context.Context, reference string) ([]Entry, error) {
	if b.HasPaid(reference) {
		return []Entry{{ID: "re_1", Status: "paid"}}, nil
	}
	return nil, nil
}

func (b simulatedBank) voidAndFind(ctx context.Context, q reconcile.Query) (id string, found bool, err error) {
	if err := b.Void(q.DownstreamKey); err != nil {
		return "", false, err
	}
	return refunder{b}.find(ctx, q)
}

// Lookup is omitted because TestRefundIsPaidOnceAfterAnyCrash covers it.
func TestRefundIsPaidOnceUnderTheOtherRecoveries(t *testing.T) {
	t.Parallel()
	for _, kind := range []fakebank.KeyBehavior{fakebank.HonorsKeys, fakebank.VoidsKeys, fakebank.IgnoresKeys} {
		consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
			bank := simulatedBank{fakebank.New(kind)}
			cfg := config(bank)
			cfg.Recovery = map[fakebank.KeyBehavior]dedupe.Recovery{
				fakebank.HonorsKeys:  dedupe.SameKey(24 * time.Hour),
				fakebank.VoidsKeys:   reconcile.Void(2*time.Minute, bank.voidAndFind),
				fakebank.IgnoresKeys: dedupe.AtMostOnce(),
			}[kind]
			status := w.Run(cfg, consumertest.Message("refund-17", Refund{Charge: "ch_1", Cents: 4200}))
			switch refunds := bank.PaymentCount("ch_1"); {
			case status == consumertest.Completed && refunds == 1:
			case status == consumertest.Unknown && refunds <= 1 && kind == fakebank.IgnoresKeys:
			default:
				t.Errorf("%s: got %s with %d refunds, want completed with 1", kind, status, refunds)
			}
		})
	}
}
