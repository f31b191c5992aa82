package simulation_test

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strconv"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/store"
)

// These are the steps of a payout. Other operations only pay.
const reserve, pay, release = "reserve", "pay", "release"

// payout reserves the money and pays it. If the payment is declined, it releases the hold.
func (r *run) payout(ctx context.Context, op *dedupe.Operation, req content) (receipt, error) {
	hold, err := r.step(ctx, op, reserve, req)
	if err != nil {
		return receipt{}, err
	}
	id, err := r.step(ctx, op, pay, req)
	if errors.Is(err, dedupe.ErrDeclined) {
		id, err = r.step(ctx, op, release, req)
	}
	return receipt{id, hold}, err
}

// paymentOf is a step's request. A payment and a release are booked under the operation's key, because only one of
// them may ever happen. So every check of a single payment also holds for a payout.
func paymentOf(operation, step, key string, req content) psp.Payment {
	fate := req.Fate
	if step != pay { // The wallet has faults too, but declines nothing.
		fate = step + " " + []string{"fine", "fine", "lost", "late", "timeout"}[req.Amount%5]
	}
	amount := json.Number(strconv.Itoa(req.Amount))
	p := psp.Payment{Key: key, Operation: operation, Reference: operation + " " + fate, Amount: amount}
	if step == reserve {
		p.Operation = holdOf(operation)
	}
	return p
}

func holdOf(operation string) string { return operation + " hold" }

// checkPayout counts the effects of each step.
func (s *simulation) checkPayout(d demand, rec store.Record) {
	holds, ends := s.payments(holdOf(d.key)), s.payments(d.key)
	bad := func(wrong bool, what string) {
		if wrong {
			s.complain(d.key, "%s: its record is %v (%s), holds %v, then %v", what, rec.State, rec.Reason, holds, ends)
		}
	}
	bad(len(holds) > 1, "reserved more than once")
	bad(len(ends) > 0 && (len(holds) == 0 || holds[0].amount != ends[0].amount), "ended without its hold")
	bad(slices.ContainsFunc(ends, func(p payment) bool { return p.release }) && !d.declines(),
		"released a hold without a decline")
	bad(rec.State == store.StateFailed && len(holds) > 0, "failed after a hold")
	bad(rec.State == store.StateCompleted && len(holds) > 0 && s.result(rec).Hold != holds[0].id,
		"completed with another hold than its own")
	bad(rec.State == store.StateRetryable && len(holds) > 0 && !rec.MayHaveEffect && !rec.HalfDone(),
		"says that nothing happened")
}
