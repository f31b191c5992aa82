package engine_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// The write that marks outbox messages as sent is retried after a lost request or response. If two callers make this
// write, only the first takes effect.
func TestMarkSentIsWrittenOnce(t *testing.T) {
	t.Parallel()
	for name, f := range map[string]fault{
		"response lost": loseResponse, "request lost": loseRequest, "retried by the SDK": dedupetest.RepeatedBySDK,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			office := &fakeSender{}
			bubble(t, dedupe.AtLeastOnce(), office.DedupeConfig(),
				func(t *testing.T, ln *faultyStore, client *dedupe.Client) {
					rec := completing(t, client, dedupe.Result{}, sendingTo(t, "mails"))
					ln.FailNext(f)
					if _, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), rec, false); err != nil ||
						ln.Get(key).HasUnsentMessages() {
						t.Fatalf("got error %v and unsent=%v, want nil and false", err, ln.Get(key).HasUnsentMessages())
					}
					at := ln.Get(key).Outbox.SentAt
					time.Sleep(time.Minute)
					// Simulate a second caller that has a stale copy of the record.
					if _, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), rec, true); err != nil ||
						!ln.Get(key).Outbox.SentAt.Equal(at) {
						t.Errorf("got error %v and SentAt %v, want nil and no change", err, ln.Get(key).Outbox.SentAt)
					}
				})
		})
	}
}

// An oversized result is omitted from the record, but its outbox messages are side effects and must be kept.
func TestOutboxMessagesAreKeptWhenResultIsTooLarge(t *testing.T) {
	t.Parallel()
	office := &fakeSender{}
	ln := &faultyStore{MapStore: newMapStore()}
	client := newClient(t, cappedStore{ln}, dedupe.AtLeastOnce(), office.DedupeConfig())
	rec := completing(t, client, dedupe.Result{Status: 201, Body: []byte(incompressible(3000))}, sendingTo(t, "mails"))
	if rec.Result.Omitted != store.OmittedTooLarge || !rec.HasUnsentMessages() {
		t.Fatalf("got %+v and %d unsent messages, want no body and 1 message", rec.Result, rec.Outbox.Count)
	}
	if _, err := dedupetest.EngineOf(client).SendOutbox(t.Context(), rec, false); err != nil || len(office.Sent) != 1 {
		t.Errorf("got error %v and %d sends, want nil and 1", err, len(office.Sent))
	}
}

// A reconciler that has already loaded a record does not need to read it again.
func TestBeginReconcileDoesNotReloadSuppliedRecord(t *testing.T) {
	t.Parallel()
	mapStore := newMapStore()
	client := newClient(t, mapStore, byMode["no_rerun"], dedupe.Config{})
	inHandler(t, client, func(context.Context, *dedupe.Operation) error { return errors.New("timed out") })
	seen := loadRecord(t.Context(), client, key)
	mapStore.TakeCallCounts()
	_, err := engine.BeginReconcile(t.Context(), dedupetest.EngineOf(client), key,
		engine.ReconcileOptions{Record: &seen})
	if loads, swaps := mapStore.TakeCallCounts(); err != nil || loads != 0 || swaps != 1 {
		t.Errorf("got error %v after %d reads and %d writes, want success with a single write", err, loads, swaps)
	}
}
