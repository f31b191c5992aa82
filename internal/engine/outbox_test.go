package engine_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// The write that marks messages as sent is retried after a lost response. Of two concurrent writes, one applies.
func TestDispatchedIsWrittenOnce(t *testing.T) {
	t.Parallel()
	for name, f := range map[string]fault{
		"lost": loseAnswer, "never arrives": neverArrives, "repeated by the client": ledgertest.RepeatedBySDK,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			office := &postOffice{}
			bubble(t, dedupe.AtLeastOnce(), office.Config(), func(t *testing.T, ln *line, l *dedupe.Ledger) {
				rec := completing(t, l, dedupe.Result{}, sendingTo(t, "mails"))
				ln.Fail(f)
				if _, err := ledgertest.Engine(l).Dispatch(t.Context(), rec, false); err != nil ||
					ln.Get(key).Undispatched() {
					t.Fatalf("%v, unsent %v", err, ln.Get(key).Undispatched())
				}
				at := ln.Get(key).Outbox.DispatchedAt
				time.Sleep(time.Minute)
				// Another finder, with the record as it was before.
				if _, err := ledgertest.Engine(l).Dispatch(t.Context(), rec, true); err != nil ||
					!ln.Get(key).Outbox.DispatchedAt.Equal(at) {
					t.Errorf("%v, recorded again at %v", err, ln.Get(key).Outbox.DispatchedAt)
				}
			})
		})
	}
}

// A result that does not fit is left out; its messages are effects, and stay.
func TestMessagesOutliveALargeResult(t *testing.T) {
	t.Parallel()
	office := &postOffice{}
	ln := &line{Register: newRegister()}
	l := newLedger(t, bounded{ln}, dedupe.AtLeastOnce(), office.Config())
	rec := completing(t, l, dedupe.Result{Status: 201, Body: []byte(incompressible(3000))}, sendingTo(t, "mails"))
	if rec.Result.Omitted != store.OmittedTooLarge || !rec.Undispatched() {
		t.Fatalf("got %+v, %d to send", rec.Result, rec.Outbox.Count)
	}
	if _, err := ledgertest.Engine(l).Dispatch(t.Context(), rec, false); err != nil || len(office.Sent) != 1 {
		t.Errorf("%v, sent %d", err, len(office.Sent))
	}
}

// A reconciler that has looked at a record need not read it again.
func TestTakeOfASeenRecord(t *testing.T) {
	t.Parallel()
	reg := newRegister()
	l := newLedger(t, reg, byMode["no_rerun"], dedupe.Config{})
	inHandler(t, l, func(context.Context, *dedupe.Operation) error { return errors.New("timed out") })
	seen := lookedAt(t.Context(), l, key)
	reg.Calls()
	_, err := engine.Take(t.Context(), ledgertest.Engine(l), key, engine.TakeOptions{Seen: &seen})
	if loads, swaps := reg.Calls(); err != nil || loads != 0 || swaps != 1 {
		t.Errorf("%v after %d reads and %d writes, want one write", err, loads, swaps)
	}
}
