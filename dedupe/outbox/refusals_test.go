package outbox_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/keytext"
	"github.com/claimonce/claimonce/store"
)

func TestSendRefusesAMessageThatOnlyItsAttributesDistinguish(t *testing.T) {
	t.Parallel()
	type message = dedupe.OutboxMessage
	ann, bob := map[string]string{"Payee": "ann"}, map[string]string{"Payee": "bob"}
	for name, c := range map[string]struct {
		first, second message
		refused       bool
	}{
		"another payee":     {message{Key: "r-1"}, message{To: "refunds", Key: "r-1", Attributes: bob}, true},
		"a sanitized key":   {message{Key: "r\n1"}, message{To: "refunds", Key: "r\n1", Attributes: bob}, true},
		"an exact copy":     {message{Key: "r-1"}, message{To: "refunds", Key: "r-1", Attributes: ann}, false},
		"another key":       {message{Key: "r-1"}, message{To: "refunds", Key: "r-2", Attributes: bob}, false},
		"derived keys":      {message{}, message{To: "refunds", Attributes: bob}, false},
		"another queue":     {message{Key: "r-1"}, message{To: "mail", Key: "r-1", Attributes: bob}, false},
		"another operation": {message{Key: "r-1", Operation: "a"}, message{To: "refunds", Key: "r-1"}, false},
	} {
		c.first.To, c.first.Attributes = "refunds", ann
		run := inHandler(t, emptyClient(t), func(ctx context.Context, op *dedupe.Operation) error {
			return errors.Join(outbox.Send(ctx, op, c.first), outbox.Send(ctx, op, c.second))
		})
		if err := run.HandlerErr; (err != nil) != c.refused || c.refused && !errors.Is(err, dedupe.ErrMisconfigured) {
			t.Errorf("%s: got %v, want a refusal: %t", name, err, c.refused)
		}
	}
}

func TestUnreplacedSchedulerPlaceholderIsRefused(t *testing.T) {
	t.Parallel()
	const placeholder = "<aws.scheduler.scheduled-time>"
	for _, id := range []string{"payout-" + placeholder, placeholder + "\n", strings.Repeat("x", 300) + placeholder} {
		key := dedupe.Key{Operation: "payout", ID: keytext.Key(id)}
		if err := key.Validate(); err != nil || keytext.Key(key.ID) != key.ID {
			t.Errorf("got the key %q and %v, want a valid key that encodes to itself", key.ID, err)
		}
		reply, err := dedupe.Do(t.Context(), emptyClient(t), key, []byte("null"), dedupe.AtLeastOnce(),
			func(context.Context, *dedupe.Operation) (string, error) { return "", nil })
		if !errors.Is(err, dedupe.ErrMissingKey) || reply.Action != dedupe.ActionDeadLetter {
			t.Errorf("Do(%.40q): got action %d and %v, want a dead letter and ErrMissingKey", id, reply.Action, err)
		}
		err = outbox.Stage(t.Context(), emptyClient(t), key, []dedupe.OutboxMessage{{To: "payouts", Key: "a"}},
			func(_ store.Precondition, next store.Record) (store.Record, error) { return next, nil })
		if !errors.Is(err, dedupe.ErrMissingKey) {
			t.Errorf("Stage(%.40q): got %v, want ErrMissingKey", id, err)
		}
	}
}

func TestMessagesOfAnUnstoredResultAreErasedOnceSent(t *testing.T) {
	t.Parallel()
	const token = "one-time-token"
	for _, mode := range []store.ReplayMode{store.ReplayNever, store.ReplayRegenerated, store.ReplayStored} {
		sendErr, sent := errStore, ""
		send := func(_ context.Context, batch store.OutboxBatch) error {
			sent = string(batch.Messages[0].Body)
			return sendErr
		}
		client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), dedupe.Config{Sender: outbox.SendFunc(send)})
		for _, sendErr = range []error{errStore, nil} { // The duplicate sends what the first call could not.
			_, _ = dedupe.Do(t.Context(), client, key, []byte(bodyA), dedupe.AtLeastOnce(),
				func(ctx context.Context, op *dedupe.Operation) (string, error) {
					results.Replay(op, mode)
					return "", outbox.Send(ctx, op, dedupe.OutboxMessage{
						To: "mail", Body: []byte(token), Group: token, Attributes: map[string]string{"Code": token},
					})
				})
		}
		stored := loadRecord(t.Context(), client, key).Result.OutboxMessages[0]
		kept := strings.Contains(fmt.Sprint(string(stored.Body), stored.Group, stored.Attributes), token)
		if sent != token || kept != (mode == store.ReplayStored) {
			t.Errorf("mode %q: got %q sent and the token kept: %t", mode, sent, kept)
		}
	}
}
