package pay

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// A Watch is the request of the second operation. The watch message and the webhook must build the same one.
// So never change its fields while payouts are pending: the other request would count as key reuse.
type Watch struct {
	Transfer string `json:"transfer"`
	Account  string `json:"account"`
}

// Labels are stored with the claim. People and finders see them.
func (w Watch) Labels() map[string]string {
	return map[string]string{"account": w.Account, "transfer": w.Transfer}
}

func (w Watch) body() []byte {
	body, _ := json.Marshal(w) // Two strings cannot fail.
	return body
}

// poll is the handler of watch messages. Each poll uses one of the operation's 25 attempts.
// If the transfer is still pending after the last one, the payout is listed for a person.
func (s *Service) poll(ctx context.Context, op *dedupe.Operation, w Watch) (Status, error) {
	t, err := s.Bank.Get(ctx, w.Transfer)
	if err == nil && t.ended() {
		return s.book(ctx, op, t)
	}
	why := fmt.Errorf("the transfer is %s", t.Status)
	if err != nil {
		why = fmt.Errorf("asking the bank: %v", err) // %v drops a Permanent, which would end the polls.
	}
	pause := min(s.FirstPause<<min(op.Attempt()-1, 16), 12*time.Hour)
	return "", dedupe.RetryAfter(dedupe.NotCommitted(why), pause)
}

// ended treats every status that it does not know as pending.
func (t Transfer) ended() bool { return t.Status == Paid || t.Status == Failed }

// book ends the hold of a transfer that has ended. The poll and the webhook both call it, under the same key.
func (s *Service) book(ctx context.Context, op *dedupe.Operation, t Transfer) (Status, error) {
	if t.Status == Failed {
		return Failed, s.release(ctx, op, t.Hold)
	}
	_, err := dedupe.Step(ctx, op, "capture", func(ctx context.Context, key string) (string, error) {
		return s.Wallet.Capture(ctx, key, t.Hold)
	})
	return Paid, err
}
