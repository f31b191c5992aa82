package redrive_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// newPayout returns a client for an empty table, and the key of a payout.
func newPayout() (*redrive.Client, dedupe.Key) {
	deduper := must(dedupe.NewClient(memstore.New(), dedupe.Config{ReconcileGroup: "payouts"}))
	return &redrive.Client{Triage: &triage.Client{Dedupe: deduper}}, dedupe.Key{Operation: "payout", ID: "p-1"}
}

func TestRedriveWarnsOnlyWhenRerunCouldPayTwice(t *testing.T) {
	t.Parallel()
	sameKey := dedupe.SameKey(24 * time.Hour)
	for name, c := range map[string]struct {
		recovery dedupe.Recovery
		crashes  bool // if true, the worker crashes; if false, the step times out
		age      time.Duration
		want     redrive.Outcome
		warns    bool
		says     string
	}{
		"timeout, AtLeastOnce": {dedupe.AtLeastOnce(), false, time.Hour, redrive.Runs, true, "may have taken"},
		"timeout, SameKey":     {sameKey, false, time.Hour, redrive.Runs, false, "with the same downstream key"},
		"timeout, key expired": {sameKey, false, 25 * time.Hour, redrive.Blocked, false, "ask the provider"},
		"crash, AtLeastOnce":   {dedupe.AtLeastOnce(), true, time.Hour, redrive.Duplicate, true, "no outcome"},
		"crash, SameKey":       {sameKey, true, time.Hour, redrive.Duplicate, false, "no outcome"},
		"crash, AtMostOnce":    {dedupe.AtMostOnce(), true, time.Hour, redrive.Duplicate, false, "no outcome"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				client, key := newPayout()
				policy := engine.RecoveryPolicyOf(c.recovery)
				worker := must(dedupetest.EngineOf(client.Triage.Dedupe).WithRecovery(policy))
				request := must(worker.NewClaimRequest(key, []byte(`{}`)))
				request.IsCall = true
				op := must(worker.Claim(t.Context(), request)).Operation
				if !c.crashes {
					op.Run(t.Context(), func(ctx context.Context, op *engine.Operation) (store.Result, error) {
						timeOut := func(context.Context, string) (string, error) { return "", context.DeadlineExceeded }
						_, err := op.Step(ctx, key.Operation, timeOut)
						return store.Result{}, err
					})
				}
				time.Sleep(c.age)
				identity := dlqmeta.IdentityOf(key, "").String()
				m := &queue.Message{DeadLetterReason: deadletter.Exhausted, Identity: identity}
				got := must(client.PreviewRedrive(t.Context(), redrive.Filter{}, m))
				explains := strings.Contains(got.Explanation, c.says)
				if got.Outcome != c.want || got.NeedsWarning() != c.warns || !explains {
					t.Errorf("got outcome %d, warning %t, explanation %q; want %d, %t, %q",
						got.Outcome, got.NeedsWarning(), got.Explanation, c.want, c.warns, c.says)
				}
			})
		})
	}
}

func TestRedrivePreviewReportsThatMessageKeyWasNotRead(t *testing.T) {
	t.Parallel()
	client, key := newPayout()
	identity := dlqmeta.IdentityOf(dedupe.Key{Operation: key.Operation}, "").String()
	m := &queue.Message{DeadLetterReason: deadletter.Exhausted, Identity: identity}
	got := must(client.PreviewRedrive(t.Context(), redrive.Filter{}, m))
	if got.Outcome != redrive.Runs || got.NoEffect || !strings.Contains(got.Explanation, "not read its key") {
		t.Errorf("got outcome %d, NoEffect %t, explanation %q; want Runs, false, and a note on the unread key",
			got.Outcome, got.NoEffect, got.Explanation)
	}
}

func TestRedrivePreviewDoesNotTakeAMissingRecordAsProofThatNothingRan(t *testing.T) {
	t.Parallel()
	client, key := newPayout()
	m := &queue.Message{Identity: dlqmeta.IdentityOf(key, "").String()}
	got := must(client.PreviewRedrive(t.Context(), redrive.Filter{}, m))
	for _, want := range []string{"does not prove that it never ran", "key, operation or tenant"} {
		if !strings.Contains(got.Explanation, want) {
			t.Errorf("got explanation %q, want it to contain %q", got.Explanation, want)
		}
	}
}
