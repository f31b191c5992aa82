package results_test

import (
	"bytes"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

func TestForgedMessagesAreNotSent(t *testing.T) {
	t.Parallel()
	for name, forge := range map[string]func(m []dedupe.OutboxMessage){
		"unsealed":      func(m []dedupe.OutboxMessage) { m[1].Encoding = "" },
		"empty steps":   func(m []dedupe.OutboxMessage) { m[1].Encoding = "+" },
		"no body":       func(m []dedupe.OutboxMessage) { m[1] = dedupe.OutboxMessage{To: "mallory"} },
		"marked as nil": func(m []dedupe.OutboxMessage) { m[1].Encoding = "(nil)" },
		"emptied":       func(m []dedupe.OutboxMessage) { m[1].Encoding = "(nil)+xor" },
		"position":      func(m []dedupe.OutboxMessage) { m[0], m[1] = m[1], m[0] },
		"destination":   func(m []dedupe.OutboxMessage) { m[1].To = "mallory" },
		"operation":     func(m []dedupe.OutboxMessage) { m[1].Operation = "payout" },
		"key":           func(m []dedupe.OutboxMessage) { m[1].Key = "again" },
		"id":            func(m []dedupe.OutboxMessage) { m[1].ID = "again" },
		"group":         func(m []dedupe.OutboxMessage) { m[1].Group = "other" },
		"attribute":     func(m []dedupe.OutboxMessage) { m[1].Attributes["Kind"] = "payout" },
		"age":           func(m []dedupe.OutboxMessage) { m[1].CreatedAt = m[1].CreatedAt.Add(time.Hour) },
	} {
		office, client := newEncryptingClient(t)
		rec := complete(t, client, dedupe.Result{}, sendingTo(t, "mails", "accounting"))
		forge(rec.Result.OutboxMessages)
		if _, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), rec, true); err == nil ||
			len(office.Sent) > 0 {
			t.Errorf("%s: got %v and sent %v, want an error and nothing sent", name, err, office.Sent)
		}
	}
}

func TestForgedResultsAreNotReplayed(t *testing.T) {
	t.Parallel()
	location := map[string]string{"Location": "mallory"}
	for name, forge := range map[string]func(r *store.Record){
		"unsealed":         func(r *store.Record) { r.Result.Encoding = "" },
		"a message's body": func(r *store.Record) { r.Result.Body = r.Result.OutboxMessages[0].Body },
		"another record":   func(r *store.Record) { r.Key.Tenant = "mallory" },
		"status":           func(r *store.Record) { r.Result.Status = 402 },
		"content type":     func(r *store.Record) { r.Result.ContentType = "text/html" },
		"header":           func(r *store.Record) { r.Result.Headers = location },
		"header alone":     func(r *store.Record) { r.Result = &dedupe.Result{Headers: location} },
	} {
		_, client := newEncryptingClient(t)
		rec := complete(t, client, dedupe.Result{Body: []byte("IBAN")}, sendingTo(t, "mails"))
		forge(&rec)
		if res, err := engine.FromClient(client).ReplayResult(t.Context(), rec); err == nil {
			t.Errorf("%s: got %+v, want an error", name, res)
		}
	}
}

// Kafka distinguishes a nil body (a tombstone) from an empty one.
func TestNilBodiesSurviveSealing(t *testing.T) {
	t.Parallel()
	office, client := newEncryptingClient(t)
	rec := complete(t, client, dedupe.Result{Headers: map[string]string{"Location": "/1"}},
		func(op *dedupe.Operation) {
			if err := outbox.Send(t.Context(), op, dedupe.OutboxMessage{To: "mails"}); err != nil {
				t.Error(err)
			}
		})
	if res := replayedResult(t, client, rec); res.Body != nil || res.Headers["Location"] != "/1" {
		t.Errorf("got %+v, want the header and no body", res)
	}
	if _, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), rec, false); err != nil ||
		office.Sent[0].Messages[0].Body != nil {
		t.Errorf("got %v and sent %v, want a nil body", err, office.Sent)
	}
}

func TestOlderRecordsNeedAcceptUnsealed(t *testing.T) {
	t.Parallel()
	reg, cfg := newMapStore(), dedupe.Config{Results: newResultStorage(t, results.Config{})}
	rec := complete(t, newClient(t, reg, dedupe.AtLeastOnce(), cfg), dedupe.Result{Body: make([]byte, 5000)})
	cfg.Results = newResultStorage(t, results.Config{Codec: xor{}})
	other := newClient(t, reg, dedupe.AtLeastOnce(), cfg)
	if _, err := engine.FromClient(other).ReplayResult(t.Context(), rec); !errors.Is(err, dedupe.ErrMisconfigured) {
		t.Errorf("got %v, want ErrMisconfigured", err)
	}
	cfg.Results = newResultStorage(t, results.Config{Codec: xor{}, AcceptUnsealed: true})
	if res := replayedResult(t, newClient(t, reg, dedupe.AtLeastOnce(), cfg), rec); len(res.Body) != 5000 {
		t.Errorf("got %d bytes, want 5000", len(res.Body))
	}
}

func TestClientWithoutResultStorageRejectsEncodedBodies(t *testing.T) {
	t.Parallel()
	for name, settings := range map[string]results.Config{"compressed": {}, "sealed": {Codec: xor{}}} {
		office, reg, body := &fakeSender{}, newMapStore(), make([]byte, 5000)
		cfg := office.DedupeConfig()
		bare := newClient(t, reg, dedupe.AtLeastOnce(), cfg)
		cfg.Results = newResultStorage(t, settings)
		writer := newClient(t, reg, dedupe.AtLeastOnce(), cfg)
		rec := complete(t, writer, dedupe.Result{Body: body}, func(op *dedupe.Operation) {
			if err := outbox.Send(t.Context(), op, dedupe.OutboxMessage{To: "mails", Body: body}); err != nil {
				t.Error(err)
			}
		})
		wantOutcome(t, claim(t, bare, bodyA), outcome.Skipped)
		res, err := engine.FromClient(bare).ReplayResult(t.Context(), rec)
		if !errors.Is(err, dedupe.ErrMisconfigured) || res.Body != nil {
			t.Errorf("%s result: got %d bytes and %v, want only ErrMisconfigured", name, len(res.Body), err)
		}
		if _, err := dedupetest.EngineOf(bare).SendOutbox(t.Context(), rec, true); !errors.Is(err,
			dedupe.ErrMisconfigured) ||
			len(office.Sent) > 0 {
			t.Errorf("%s message: got %d sent and %v, want only ErrMisconfigured", name, len(office.Sent), err)
		}
	}
}

// The ResultStorage in this test embeds a nil interface, so EncodeResult panics.
func TestFaultyResultStorageDoesNotStorePlaintext(t *testing.T) {
	t.Parallel()
	cfg := (&fakeSender{}).DedupeConfig()
	cfg.Results = engine.WrapOpaque[dedupe.ResultStorage, engine.ResultStorage](struct{ engine.ResultStorage }{})
	client := newClient(t, newMapStore(), dedupe.AtLeastOnce(), cfg)
	rec := complete(t, client, dedupe.Result{Body: []byte("secret")}, func(*dedupe.Operation) {})
	if rec.Result.Omitted != store.OmittedStorageFailed || rec.Result.Body != nil {
		t.Errorf("got %+v, want the body omitted", rec.Result)
	}
}

// The following tests cover the codec from ExampleCodec, because users are likely to copy it.

func mustCodec(t *testing.T, seal string, keys map[string][]byte) *aesCodec {
	t.Helper()
	c, err := newCodec(seal, keys)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

var recordKey = dedupe.Key{Tenant: "acme", Operation: "refund", ID: "1"}

func TestSealedDataOpensOnlyWithMatchingRecordAndKey(t *testing.T) {
	t.Parallel()
	a, b := newKey(), newKey()
	c := mustCodec(t, "b", map[string][]byte{"a": a, "b": b})
	for _, plain := range []string{"", "x", strings.Repeat("long ", 1000)} {
		sealed, err := c.Seal(t.Context(), recordKey, []byte(plain), []byte(recordKey.ID))
		if err != nil {
			t.Fatal(err)
		}
		got, err := c.Open(t.Context(), recordKey, sealed, []byte(recordKey.ID))
		if err != nil || string(got) != plain {
			t.Errorf("got %q, %v, want %q", got, err, plain)
		}
		again, err := c.Seal(t.Context(), recordKey, []byte(plain), []byte(recordKey.ID))
		if err != nil || bytes.Equal(sealed, again) {
			t.Errorf("second Seal failed (%v) or returned the same ciphertext, want a fresh nonce each time", err)
		}
		other := recordKey
		other.ID = "2"
		if _, err := c.Open(t.Context(), other, sealed, []byte(other.ID)); err == nil {
			t.Errorf("Open accepted ciphertext that was sealed for a different record")
		}
		codec := mustCodec(t, "a", map[string][]byte{"a": a, "b": b})
		got, err = codec.Open(t.Context(), recordKey, sealed, []byte(recordKey.ID))
		if err != nil || string(got) != plain {
			t.Errorf("after rotation: got %q, %v, want %q", got, err, plain)
		}
		_, err = mustCodec(t, "a", map[string][]byte{"a": a}).Open(t.Context(), recordKey, sealed, []byte(recordKey.ID))
		if err == nil || !strings.Contains(err.Error(), `"b"`) {
			t.Errorf("without the key: got %v, want an error that includes the key ID", err)
		}
	}
}

func TestOpenRejectsTamperedCiphertext(t *testing.T) {
	t.Parallel()
	same := newKey()
	c := mustCodec(t, "a", map[string][]byte{"a": same, "b": same}) // Only the authenticated key ID differs.
	sealed, err := c.Seal(t.Context(), recordKey, []byte("plain"), []byte(recordKey.ID))
	if err != nil {
		t.Fatal(err)
	}
	for i := range sealed {
		changed := bytes.Clone(sealed)
		changed[i] ^= 3 // In the key ID, this turns "a" into "b".
		if _, err := c.Open(t.Context(), recordKey, changed, []byte(recordKey.ID)); err == nil {
			t.Errorf("Open succeeded after byte %d was modified", i)
		}
		if _, err := c.Open(t.Context(), recordKey, sealed[:i], []byte(recordKey.ID)); err == nil {
			t.Errorf("Open accepted ciphertext truncated to %d bytes", i)
		}
	}
}

func TestNewCodecReportsAllInvalidKeys(t *testing.T) {
	t.Parallel()
	_, err := newCodec("none", map[string][]byte{"short": make([]byte, 16)})
	if err == nil || !strings.Contains(err.Error(), "short") || !strings.Contains(err.Error(), "none") {
		t.Errorf("got %v, want both problems", err)
	}
}
