package dedupe_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
)

func TestUSR10_OutgoingKeysFollowKeyCharacters(t *testing.T) {
	t.Parallel()
	cfg := new(postOffice).Config()
	cfg.KeyCharacters = "/"
	l := newLedger(t, newRegister(), dedupe.AtLeastOnce(), cfg)
	report := inHandler(t, l, func(ctx context.Context, op *dedupe.Operation) error {
		return errors.Join(
			outbox.Send(ctx, op, dedupe.Outgoing{To: "mails", Key: "order/17"}),
			outbox.Send(ctx, op, dedupe.Outgoing{To: "mails", Key: "order#17"}),
		)
	})
	if report.Record.Outgoing != 2 {
		t.Fatalf("got %d messages, want 2", report.Record.Outgoing)
	}
	sent := report.Record.Result.Outgoing
	if sent[0].Key != "order/17" || !strings.HasPrefix(sent[1].Key, "order_17.sha256-") {
		t.Errorf("got the keys %s and %s, want only the second respelled", sent[0].Key, sent[1].Key)
	}
}

func TestUSR10_KeyCharactersIsSuggestedOnlyWhereItHelps(t *testing.T) {
	t.Parallel()
	for _, r := range "/ä\x00\x1b\ufffd\u202e\" " {
		refusal := dedupe.Key{Operation: "refund", ID: "a" + string(r)}.Validate("")
		_, err := dedupe.NewLedger(newRegister(), dedupe.Config{KeyCharacters: string(r)})
		if strings.Contains(refusal.Error(), "KeyCharacters") != (err == nil) {
			t.Errorf("got the hint %q, and %v from the setting; want them to agree", refusal, err)
		}
	}
}
