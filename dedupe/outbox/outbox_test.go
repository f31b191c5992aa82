package outbox_test

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/unaudited"
	"github.com/claimonce/claimonce/store"
)

// Messages are sent in order after the completion is stored. They are then marked as sent, so a duplicate delivery does
// not resend them.
func TestMessagesAreSentOnceAfterCompletion(t *testing.T) {
	t.Parallel()
	office, reg := &fakeSender{}, newMapStore()
	client := newClient(t, reg, dedupe.AtLeastOnce(), office.DedupeConfig())
	rec := completing(t, client, dedupe.Result{Status: 201}, sendingTo(t, "mails", "accounting"))
	if len(office.Sent) != 0 || !rec.HasUnsentMessages() || rec.Outbox.Count != 2 {
		t.Fatalf("before SendOutbox: got %d sends and %d stored messages, want 0 and 2",
			len(office.Sent), rec.Outbox.Count)
	}
	rec, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), rec, false)
	if err != nil || rec.HasUnsentMessages() || reg.Get(key).HasUnsentMessages() || len(office.Sent) != 1 {
		t.Fatalf("got error %v, unsent %v and %d sends, want one successful send",
			err, rec.HasUnsentMessages(), len(office.Sent))
	}
	batch := office.Sent[0]
	if batch.Key != key || batch.Replayed || len(batch.Messages) != 2 ||
		batch.Messages[0].To != "mails" || batch.Messages[1].To != "accounting" ||
		string(batch.Messages[0].Body) != "paid" ||
		batch.Messages[0].Attributes["Kind"] != "receipt" || batch.Messages[0].CreatedAt.IsZero() {
		t.Errorf("got %+v", batch)
	}
	for _, m := range batch.Messages {
		if m.ID == "" || m.Key != m.ID {
			t.Errorf("got ID %q and key %q, want a non-empty ID that is also used as the key", m.ID, m.Key)
		}
	}
	if batch.Messages[0].ID == batch.Messages[1].ID {
		t.Error("two messages have the same ID")
	}
	reg.TakeCallCounts()
	again, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), claim(t, client, bodyA).Record, true)
	if err != nil || again.HasUnsentMessages() || len(office.Sent) != 1 {
		t.Errorf("got error %v and %d sends, want no error and no new send", err, len(office.Sent))
	}
	if loads, swaps := reg.TakeCallCounts(); loads != 0 || swaps != 1 {
		t.Errorf("a duplicate costs %d reads and %d writes, want one write", loads, swaps)
	}
}

// A caller that finds unsent messages resends them with the same IDs and marks the batch as replayed.
func TestMessagesAreSentAgainWithTheSameIDs(t *testing.T) {
	t.Parallel()
	office, reg := &fakeSender{NextErrs: []error{errStore}}, newMapStore()
	client := newClient(t, reg, dedupe.AtLeastOnce(), office.DedupeConfig())
	rec := completing(t, client, dedupe.Result{}, sendingTo(t, "mails"))
	if _, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), rec, false); !errors.Is(err, errStore) ||
		!reg.Get(key).HasUnsentMessages() {
		t.Fatalf("got %v, unsent %v; want the sender's error and unsent true", err, reg.Get(key).HasUnsentMessages())
	}
	if _, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), claim(t, client, bodyA).Record, true); err != nil {
		t.Fatal(err)
	}
	first, second := office.Sent[0], office.Sent[1]
	if first.Messages[0].ID != second.Messages[0].ID || first.Replayed || !second.Replayed {
		t.Errorf("got %+v, then %+v; want the same message ID, with only the second batch marked Replayed",
			first, second)
	}
	if reg.Get(key).HasUnsentMessages() {
		t.Error("the record still has unsent messages")
	}
}

// Retrying a completed operation would either lose its unsent messages or resend them under new IDs.
func TestAllowRetryRejectsCompletedOperationWithUnsentMessages(t *testing.T) {
	t.Parallel()
	office, reg := &fakeSender{}, newMapStore()
	client := newClient(t, reg, dedupe.AtLeastOnce(), office.DedupeConfig())
	rec := completing(t, client, dedupe.Result{}, sendingTo(t, "mails"))
	_, err := unaudited.Override(t.Context(), client, rec, rules.OperatorOverride{
		Action: rules.ActionAllowRetry, Operator: "ann", Reason: "lost",
	})
	if !errors.Is(err, dedupe.ErrNotAllowed) || !reg.Get(key).HasUnsentMessages() {
		t.Errorf("got %v and %+v, want a rejection that keeps the messages", err, reg.Get(key))
	}
}

// If a handler fails, the messages it passed to Send are discarded.
func TestFailedHandlerSendsNoMessages(t *testing.T) {
	t.Parallel()
	office, reg := &fakeSender{}, newMapStore()
	client := newClient(t, reg, dedupe.AtLeastOnce(), office.DedupeConfig())
	for _, herr := range []error{errors.New("boom"), dedupe.Permanent(errors.New("no"))} {
		s := inHandler(t, client, func(_ context.Context, op *dedupe.Operation) error {
			sendingTo(t, "mails")(op)
			return herr
		})
		_, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), s.Record, false)
		if err != nil || len(office.Sent) != 0 || reg.Get(key).Outbox.Count != 0 {
			t.Errorf("%v: got %d sends, %d stored messages, error %v",
				herr, len(office.Sent), reg.Get(key).Outbox.Count, err)
		}
	}
}

// Send rejects an undeliverable message immediately, while the handler can still react to the error.
func TestSendRejectsInvalidMessages(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		o    dedupe.OutboxMessage
		want string
	}{
		"no destination": {dedupe.OutboxMessage{}, "no destination"},
		"too large": {
			dedupe.OutboxMessage{To: "q", Body: []byte(incompressible(engine.MaxOutboxBytes * 2))}, "send a reference",
		},
		"large attributes": {
			dedupe.OutboxMessage{
				To: "q", Attributes: map[string]string{"a": strings.Repeat("x", engine.MaxOutboxBytes)},
			},
			"send a reference",
		},
	} {
		client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), (&fakeSender{}).DedupeConfig())
		inHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
			if err := outbox.Send(ctx, op, c.o); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("%s: got %v, want %q", name, err, c.want)
			}
			return nil
		})
	}
	client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), (&fakeSender{}).DedupeConfig())
	inHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
		half := dedupe.OutboxMessage{To: "q", Body: random(engine.MaxOutboxBytes * 3 / 5)}
		err := errors.Join(outbox.Send(ctx, op, half), outbox.Send(ctx, op, half))
		if err == nil || !strings.Contains(err.Error(), "send a reference") {
			t.Errorf("two messages that together exceed the size limit: got %v, want a size error", err)
		}
		return errors.New("again")
	})
	inHandler(t, client, func(ctx context.Context, op *dedupe.Operation) error {
		for range engine.MaxOutboxMessages {
			if err := outbox.Send(ctx, op, dedupe.OutboxMessage{To: "q"}); err != nil {
				t.Error(err)
			}
		}
		if err := outbox.Send(ctx, op, dedupe.OutboxMessage{To: "q"}); err == nil {
			t.Error("Send accepted more than MaxOutboxMessages messages")
		}
		return nil
	})
	nobody := newClient(t, newMapStore(), byMode["rerun"], dedupe.Config{})
	inHandler(t, nobody, func(ctx context.Context, op *dedupe.Operation) error {
		if err := outbox.Send(ctx, op, dedupe.OutboxMessage{To: "q"}); !errors.Is(err, dedupe.ErrMisconfigured) {
			t.Errorf("without a sender: got %v, want ErrMisconfigured", err)
		}
		return nil
	})
}

// Message bodies are encrypted in the record and decrypted before they are sent.
func TestMessageBodiesAreEncryptedAtRest(t *testing.T) {
	t.Parallel()
	office, reg := &fakeSender{}, newMapStore()
	cfg := office.DedupeConfig()
	cfg.Results = newResultStorage(t, results.Config{Codec: xor{}})
	client := newClient(t, reg, dedupe.AtLeastOnce(), cfg)
	rec := completing(t, client, dedupe.Result{}, sendingTo(t, "mails"))
	if strings.Contains(string(reg.Get(key).Result.OutboxMessages[0].Body), "paid") {
		t.Error("the record contains the body in plaintext")
	}
	_, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), rec, false)
	if err != nil || string(office.Sent[0].Messages[0].Body) != "paid" || office.Sent[0].Messages[0].Encoding != "" {
		t.Errorf("got error %v and sent %+v, want the original message", err, office.Sent)
	}
}

// Do sends the outbox messages itself, both after running the handler and when an earlier call left them unsent.
func TestDoSendsOutboxMessagesAndRetriesUnsentOnes(t *testing.T) {
	t.Parallel()
	office := &fakeSender{NextErrs: []error{errStore}}
	client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), office.DedupeConfig())
	runs := 0
	do := func() (dedupe.Reply[string], error) {
		return dedupetest.Do(t.Context(), client, key, []byte(`"pay"`),
			func(_ context.Context, op *dedupe.Operation) (string, error) {
				runs++
				sendingTo(t, "mails")(op)
				return "done", nil
			})
	}
	if _, err := do(); !errors.Is(err, errStore) {
		t.Errorf("got %v, want the sender's error", err)
	}
	got, err := do()
	if err != nil || got.Value != "done" || runs != 1 || len(office.Sent) != 2 || !office.Sent[1].Replayed {
		t.Errorf("got %q, %v after %d runs; sent %d", got.Value, err, runs, len(office.Sent))
	}
	if _, err := do(); err != nil || len(office.Sent) != 2 {
		t.Errorf("got error %v and %d sends, want no error and no new send", err, len(office.Sent))
	}
}

// If a record's messages are missing from the store, SendOutbox must fail rather than mark them as sent.
func TestMissingMessagesAreNotMarkedAsSent(t *testing.T) {
	t.Parallel()
	office, reg := &fakeSender{}, newMapStore()
	client := newClient(t, reg, dedupe.AtLeastOnce(), office.DedupeConfig())
	rec := completing(t, client, dedupe.Result{}, sendingTo(t, "mails"))
	rec.Result.OutboxMessages = nil
	_, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), rec, true)
	if !errors.Is(err, dedupe.ErrNoResult) || !reg.Get(key).HasUnsentMessages() || len(office.Sent) != 0 {
		t.Errorf("got %v, unsent %v; want an error and unsent true", err, reg.Get(key).HasUnsentMessages())
	}
}

// If the destination would reject a message, Send reports this while the handler can still react.
func TestSendValidatesMessageWithSender(t *testing.T) {
	t.Parallel()
	p, reg := &validatingSender{}, newMapStore()
	client := newClient(t, reg, dedupe.AtLeastOnce(), dedupe.Config{Sender: p})
	rec := completing(t, client, dedupe.Result{}, func(op *dedupe.Operation) {
		for _, to := range []string{"nowhere", "panics"} {
			if err := outbox.Send(t.Context(), op, dedupe.OutboxMessage{To: to, Body: []byte("paid")}); err == nil {
				t.Errorf("Send accepted a message to %q", to)
			}
		}
		sendingTo(t, "mails")(op)
	})
	last := p.checked[len(p.checked)-1]
	if len(p.checked) != 3 || last.Key != key || len(last.Messages) != 1 ||
		last.Messages[0].Attributes["Kind"] != "receipt" {
		t.Errorf("the sender validated %+v, want three batches, ending with the receipt", p.checked)
	}
	_, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), rec, false)
	if err != nil || len(p.Sent) != 1 || len(p.Sent[0].Messages) != 1 || string(p.Sent[0].Messages[0].Body) != "paid" {
		t.Errorf("got error %v and sent %+v, want only the valid message, unmodified", err, p.Sent)
	}
}

// A panic in the sender is treated as a failed send.
func TestSenderPanicLeavesMessagesUnsent(t *testing.T) {
	t.Parallel()
	reg := newMapStore()
	client := newClient(t, reg, dedupe.AtLeastOnce(), dedupe.Config{
		Sender: outbox.SendFunc(func(context.Context, store.OutboxBatch) error { panic("boom") }),
	})
	rec := completing(t, client, dedupe.Result{}, sendingTo(t, "mails"))
	if _, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), rec, false); err == nil ||
		!reg.Get(key).HasUnsentMessages() {
		t.Errorf("got %v, unsent %v; want an error and unsent true", err, reg.Get(key).HasUnsentMessages())
	}
}

// The result supplied by an operator may include outbox messages. Valid messages are stored for sending, and malformed
// ones are rejected.
func TestOperatorResolutionCanIncludeOutboxMessages(t *testing.T) {
	t.Parallel()
	office, reg := &fakeSender{}, newMapStore()
	client := newClient(t, reg, dedupe.AtMostOnce(), office.DedupeConfig())
	inHandler(t, client, func(context.Context, *dedupe.Operation) error { return errors.New("timed out") })
	resolve := func(msg dedupe.OutboxMessage) (store.Record, error) {
		return dedupetest.Resolve(t.Context(), client, reg.Get(key), "ann", "found it", store.StateCompleted,
			&dedupe.Result{Body: []byte("1"), OutboxMessages: []dedupe.OutboxMessage{msg}})
	}
	_, err := resolve(dedupe.OutboxMessage{Body: []byte("to nobody")})
	if err == nil || reg.Get(key).State != store.StateUnknown {
		t.Errorf("a message without a destination was accepted: error %v, state %v", err, reg.Get(key).State)
	}
	rec, err := resolve(dedupe.OutboxMessage{To: "mails", Body: []byte("paid")})
	if err != nil || !rec.HasUnsentMessages() {
		t.Fatalf("got %v, unsent %v; want no error and unsent true", err, rec.HasUnsentMessages())
	}
	_, err = dedupetest.EngineOf(client).SendOutbox(t.Context(), rec, true)
	if err != nil || len(office.Sent) != 1 || string(office.Sent[0].Messages[0].Body) != "paid" ||
		office.Sent[0].Messages[0].ID == "" {
		t.Errorf("got error %v and sent %+v, want the original message", err, office.Sent)
	}
}

// Messages returned in a handler's Result arrive too late for the handler to learn of a rejection, so they are dropped
// and the mistake is logged.
func TestOutboxMessagesInAHandlersResultAreReported(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	office, reg := &fakeSender{}, newMapStore()
	cfg := office.DedupeConfig()
	cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
	client := newClient(t, reg, dedupe.AtLeastOnce(), cfg)
	rec := completing(t, client, dedupe.Result{OutboxMessages: []dedupe.OutboxMessage{{To: "mails"}}},
		sendingTo(t, "accounting"))
	if rec.Outbox.Count != 1 || !strings.Contains(log.String(), "outbox.Send") {
		t.Errorf("got %d stored messages and log %q, want only the one passed to Send and a log line about the other",
			rec.Outbox.Count, log.String())
	}
}

// A record with unsent messages does not expire. Once they are sent, it is retained for another full window.
func TestUnsentMessagesDoNotExpire(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		office, reg := &fakeSender{}, newMapStore()
		client := newClient(t, reg, dedupe.AtLeastOnce(), office.DedupeConfig())
		rec := completing(t, client, dedupe.Result{}, sendingTo(t, "mails"))
		time.Sleep(30 * 24 * time.Hour)
		a := claim(t, client, bodyA)
		wantOutcome(t, a, outcome.Skipped)
		rec, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), rec, true)
		left := time.Until(rec.ExpiresAt)
		if err != nil || len(office.Sent) != 1 || left < 29*24*time.Hour || left > 30*24*time.Hour {
			t.Errorf("got %v, %d sends and expiry in %v; want one send and a full window", err, len(office.Sent), left)
		}
	})
}

// The operator was told that the messages would not be sent, and so may have sent them manually.
func TestLateOwnersMessagesAreNotSentAfterAnOperatorHasResolved(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		office, reg := &fakeSender{}, newMapStore()
		client := newClient(t, reg, dedupe.AtMostOnce(), office.DedupeConfig())
		s := dedupetest.RunHandler(t.Context(), claim(t, client, bodyA).Operation,
			func(_ context.Context, op *dedupe.Operation) (dedupe.Result, error) {
				sendingTo(t, "mails")(op)
				rec := reg.Get(key)
				rec.Lease.LockedUntil, rec.Lease.HeartbeatAt = time.Now().Add(-time.Hour), time.Now().Add(-time.Hour)
				reg.Put(rec) // Expire the lease, as if the process had been paused.
				c, err := engine.BeginReconcile(t.Context(), dedupetest.EngineOf(client), key,
					engine.ReconcileOptions{})
				if err == nil {
					_, err = c.Resolve(t.Context(), rules.Resolve{
						To: store.StateCompleted, Result: &dedupe.Result{Body: []byte("found")}, Reason: "found",
						Operator: "ann",
					})
				}
				return dedupe.Result{Body: []byte("own")}, err
			})
		rec := reg.Get(key)
		if !errors.Is(s.Err, dedupe.ErrLeaseLost) || rec.HasUnsentMessages() || string(rec.Result.Body) != "found" {
			t.Fatalf("got %v, unsent %v and the result %s", s.Err, rec.HasUnsentMessages(), rec.Result.Body)
		}
		if _, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), rec, false); err != nil ||
			len(office.Sent) != 0 {
			t.Errorf("got error %v and %d sends, want no error and no new send", err, len(office.Sent))
		}
	})
}

// If a goroutine calls Send after its handler has returned, the message will never be stored. Send must therefore fail,
// even if the outcome is still being written.
func TestSendAfterTheHandlerReturnedIsRejected(t *testing.T) {
	t.Parallel()
	var op *dedupe.Operation
	sendLate := func(when string) {
		if outbox.Send(t.Context(), op, dedupe.OutboxMessage{To: "payouts"}) == nil {
			t.Errorf("%s: got nil from Send, want an error", when)
		}
		if op.CompleteWith(func(store.Store, store.Transaction) (tx store.Transaction, _ error) {
			return tx, nil
		}) == nil {
			t.Errorf("%s: got nil from CompleteWith, want an error", when)
		}
	}
	for _, outcome := range []error{nil, errors.New("boom")} {
		store := outcomeHookStore{newMapStore(), func() { sendLate("during the write") }}
		client := newClient(t, store, dedupe.AtLeastOnce(), (&fakeSender{}).DedupeConfig())
		inHandler(t, client, func(_ context.Context, own *dedupe.Operation) error {
			op = own
			return outcome
		})
		sendLate("after the run")
	}
}

// outcomeHookStore is a store that calls a hook just before it writes an operation's outcome.
type outcomeHookStore struct {
	store.Store

	call func()
}

func (o outcomeHookStore) CompareAndSwap(
	ctx context.Context, k dedupe.Key, e store.Precondition, r store.Record,
) (store.Record, error) {
	if r.State != store.StateInProgress {
		o.call()
	}
	return o.Store.CompareAndSwap(ctx, k, e, r)
}
