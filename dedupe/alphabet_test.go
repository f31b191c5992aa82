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
	inHandler(t, l, func(ctx context.Context, op *dedupe.Operation) error {
		for id, want := range map[string]error{"order/17": nil, "order#17": dedupe.ErrMalformedKey} {
			if err := outbox.Send(ctx, op, dedupe.Outgoing{To: "mails", Key: id}); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", id, err, want)
			}
		}
		return nil
	})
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
