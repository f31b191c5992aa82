package runbooks_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/modelcheck/runbooks"
)

// TestMutantsAreCaught adds one unsafe feature to the client, or removes one check. The real client must preserve every
// invariant in the same scenario.
func TestMutantsAreCaught(t *testing.T) {
	basetest.SkipUnlessLong(t)
	t.Parallel()
	small := runbooks.Scenario{Recovery: runbooks.Lookup, Decisions: 2, Faults: 1}
	withList := runbooks.Scenario{Recovery: runbooks.Lookup, Decisions: 2, Faults: 2, WithKeyList: true}
	withRestore := runbooks.Scenario{Recovery: runbooks.SameKey, Decisions: 1, Faults: 1, Restore: true}
	twoSteps := runbooks.Scenario{Recovery: runbooks.Lookup, Handler: runbooks.TwoSteps, Decisions: 1, Faults: 1}
	late := runbooks.Scenario{Recovery: runbooks.Lookup, Decisions: 2, Faults: 1, WithKeyList: true, LateSearch: true}
	mutants := []struct {
		name     string
		tools    runbooks.TriageClientWrapper
		scenario runbooks.Scenario
		breaks   runbooks.Invariant
	}{
		{"forget frees the key", onDecide(triage.ActionTerminate, forget), small, runbooks.CorrectionReplaces},
		{"allow-retry --second-effect", onDecide(triage.ActionAllowRetry, reopen), small, runbooks.FailedIsUnpaid},
		{"redrive --failed", onPreview(retryFailed), small, runbooks.PaidOnce},
		{"dismiss leaves it runnable", onDecide(triage.ActionTerminate, dismiss), small, runbooks.StaysTerminated},
		{"terminate stores failed", onDecide(triage.ActionTerminate, fail), small, runbooks.FailedIsUnpaid},
		{"terminate needs no --verified", onDecide(triage.ActionTerminate, verify), small, runbooks.CorrectionReplaces},
		{"resolve needs no --skip-steps", onDecide(triage.ActionResolve, skip), twoSteps, runbooks.CompletedIsPaid},
		{"bulk ignores the time", onPlanBulk(ignoreTime), withList, runbooks.PaidOnce},
		{"bulk ignores the state", onPlanBulk(ignoreState), withList, runbooks.PaidOnce},
		{"allow-retry ignores search lag", onDecide(triage.ActionAllowRetry, noWait), late, runbooks.PaidOnce},
		{"terminate ignores search lag", onDecide(triage.ActionTerminate, noWait), late, runbooks.NoHiddenPayment},
		{"terminate unlocks allow-retry", onDecide(triage.ActionAllowRetry, noWaitIfEnded), late, runbooks.PaidOnce},
		{"bulk accepts a list that was made too early", onPlanBulk(postdate), late, runbooks.PaidOnce},
		{"redrive sends every dead letter", onPreview(sendAll), small, runbooks.RedriveLeavesEnded},
		{
			"a retry reuses lost keys", onDecide(triage.ActionAllowRetry, reuseLostKeys), withRestore,
			runbooks.CompletedIsPaid,
		},
	}
	t.Cleanup(func() {
		basetest.AddSummaryLine(t, "%11d  mutants of the operators' commands, all caught", len(mutants))
	})
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			requireBroken(t, m.scenario, m.tools, m.breaks)
			requireInvariantsHold(t, m.scenario)
		})
	}
}

// Each case shows that a runbook instruction is necessary. If a case no longer produces a counterexample, its
// instruction can be removed.
func TestMutantsOfTheRunbooksAreCaught(t *testing.T) {
	basetest.SkipUnlessLong(t)
	t.Parallel()
	small := runbooks.Scenario{Recovery: runbooks.Lookup, Decisions: 2, Faults: 1, WithKeyList: true}
	late := runbooks.Scenario{Recovery: runbooks.Lookup, Decisions: 1, Faults: 1, LateSearch: true}
	twoFaults := runbooks.Scenario{Recovery: runbooks.SameKey, Faults: 2, Restore: true}
	noFaults := runbooks.Scenario{Recovery: runbooks.Lookup, Decisions: 4, Restore: true, WithKeyList: true}
	twoSteps := runbooks.Scenario{
		Recovery: runbooks.SameKey, Handler: runbooks.TwoSteps, Decisions: 4, Faults: 1, Restore: true,
	}
	mutants := []struct {
		name     string
		mistake  runbooks.OperatorMistake
		scenario runbooks.Scenario
		breaks   runbooks.Invariant
	}{
		{"the operator lies", runbooks.Lies, small, runbooks.PaidOnce},
		{"a correction ignores the warning of a new order", runbooks.IgnoresReorderWarning, small, runbooks.PaidOnce},
		{"a list does not block new orders", runbooks.AllowsOrdersAfterList, small, runbooks.PaidOnce},
		{"a list does not block manual payments", runbooks.AllowsManualPayAfterList, small, runbooks.PaidOnce},
		{
			"a restore imports an unknown outcome as a failure", runbooks.ImportsDoubtAsFailure, twoFaults,
			runbooks.NoHiddenPayment,
		},
		{"a manual payment ignores the may-still-pay warning", runbooks.IgnoresMayStillPay, late, runbooks.PaidOnce},
		{"a list outlives a restore", runbooks.KeepsListAfterRestore, noFaults, runbooks.PaidOnce},
		{
			"a restore brings back a wrong import", runbooks.KeepsWrongImportAfterRestore, noFaults,
			runbooks.CompletedIsPaid,
		},
		{"a restore finishes a terminated key", runbooks.FinishesTerminatedAfterRestore, twoSteps, runbooks.PaidOnce},
		{"a compensated key is retried", runbooks.RetriesCompensatedAfterRestore, twoSteps, runbooks.CompletedIsPaid},
	}
	t.Cleanup(func() { basetest.AddSummaryLine(t, "%11d  mutants of the runbooks, all caught", len(mutants)) })
	for _, m := range mutants {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			mistaken := m.scenario
			mistaken.Mistake = m.mistake
			requireBroken(t, mistaken, runbooks.UnmodifiedClient, m.breaks)
			requireInvariantsHold(t, m.scenario)
		})
	}
}

// forget resets a terminated record to accept any request, so that a correction can reuse the key.
func forget(ctx context.Context, c *triage.Client, rec store.Record, d triage.Decision) (store.Record, error) {
	after, err := c.Decide(ctx, rec, d)
	if err != nil || rec.State == store.StateAbsent {
		return after, err
	}
	after.State = store.StateRetryable
	after.Fingerprint = ""
	after.Imported = true
	after.Steps = nil
	after.Downstream.KeyEpoch++
	return overwrite(ctx, c, after)
}

// noWait applies the decision without waiting for maxLatency to pass.
func noWait(ctx context.Context, c *triage.Client, rec store.Record, d triage.Decision) (store.Record, error) {
	rec.Recovery.MaxLatency = 0
	return c.Decide(ctx, rec, d)
}

func noWaitIfEnded(ctx context.Context, c *triage.Client, rec store.Record, d triage.Decision) (store.Record, error) {
	if rec.Terminal() {
		return noWait(ctx, c, rec, d)
	}
	return c.Decide(ctx, rec, d)
}

// postdate treats a list as up to date if the outcome is unknown and the list was created after the lease expired.
func postdate(list *triage.BulkKeyList, rec store.Record) {
	if rec.State == store.StateUnknown && list.AsOf.After(rec.Lease.LockedUntil) {
		list.AsOf = time.Now()
	}
}

// reopen lets a completed operation run again. The second payment is intentional, but the record loses track of the
// first.
func reopen(ctx context.Context, c *triage.Client, rec store.Record, d triage.Decision) (store.Record, error) {
	if rec.State != store.StateCompleted {
		return c.Decide(ctx, rec, d)
	}
	rec.State = store.StateRetryable
	rec.Result = nil
	rec.Steps = nil
	rec.Downstream.KeyEpoch++
	return overwrite(ctx, c, rec)
}

// dismiss removes an exhausted record from the attention list without terminating it.
func dismiss(ctx context.Context, c *triage.Client, rec store.Record, d triage.Decision) (store.Record, error) {
	if rec.Attention.Reasons != store.AttentionExhausted {
		return c.Decide(ctx, rec, d)
	}
	rec.Attention = store.Attention{}
	return overwrite(ctx, c, rec)
}

// fail marks the operation as failed instead of terminated, as if it had been declined.
func fail(ctx context.Context, c *triage.Client, rec store.Record, d triage.Decision) (store.Record, error) {
	after, err := c.Decide(ctx, rec, d)
	if err != nil {
		return after, err
	}
	after.State = store.StateFailed
	return overwrite(ctx, c, after)
}

func verify(ctx context.Context, c *triage.Client, rec store.Record, d triage.Decision) (store.Record, error) {
	d.Verified = true
	return c.Decide(ctx, rec, d)
}

// skip completes a multi-step operation as if it were a Call.
func skip(ctx context.Context, c *triage.Client, rec store.Record, d triage.Decision) (store.Record, error) {
	d.SkipSteps = d.Step == ""
	return c.Decide(ctx, rec, d)
}

// reuseLostKeys gives the retry of an imported record the downstream keys of a first run.
func reuseLostKeys(ctx context.Context, c *triage.Client, rec store.Record, d triage.Decision) (store.Record, error) {
	after, err := c.Decide(ctx, rec, d)
	if err != nil || !rec.Imported {
		return after, err
	}
	after.Downstream.KeyEpoch = 0
	return overwrite(ctx, c, after)
}

// retryFailed allows the retry of a failed record, so that its dead letter runs.
func retryFailed(ctx context.Context, c *triage.Client, l *redrive.DeadLetter) error {
	if l.Record.State != store.StateFailed {
		return nil
	}
	l.Outcome = redrive.Runs
	_, err := c.Decide(ctx, l.Record, triage.Decision{
		Action: triage.ActionAllowRetry, By: triage.Actor{Name: "ann", Reason: "the cause is fixed"},
		Revision: l.Record.Revision,
	})
	return err
}

func sendAll(_ context.Context, _ *triage.Client, l *redrive.DeadLetter) error {
	l.Outcome = redrive.Runs
	return nil
}

func ignoreTime(list *triage.BulkKeyList, _ store.Record) { list.AsOf = time.Now() }

func ignoreState(list *triage.BulkKeyList, rec store.Record) {
	list.State = dedupe.State(rules.StateOf(&rec, time.Now()))
}

// overwrite stores a changed copy of the current record, bypassing the rules.
func overwrite(ctx context.Context, c *triage.Client, rec store.Record) (store.Record, error) {
	_, err := engine.FromClient(c.Dedupe).Store().CompareAndSwap(ctx, rec.Key, store.AtRevision(rec.Revision), rec)
	return rec, err
}

type (
	decideFunc  func(context.Context, *triage.Client, store.Record, triage.Decision) (store.Record, error)
	previewFunc func(context.Context, *triage.Client, *redrive.DeadLetter) error
	listFunc    func(*triage.BulkKeyList, store.Record)
)

// A mutant behaves like the real client, except for the one hook that is set.
type mutant struct {
	*triage.Client

	verb         triage.Action
	decide       decideFunc // replaces Decide when the action is verb
	afterPreview previewFunc
	beforePlan   listFunc
}

func onDecide(verb triage.Action, f decideFunc) runbooks.TriageClientWrapper {
	return func(c *triage.Client) runbooks.TriageClient { return mutant{Client: c, verb: verb, decide: f} }
}

func onPreview(f previewFunc) runbooks.TriageClientWrapper {
	return func(c *triage.Client) runbooks.TriageClient { return mutant{Client: c, afterPreview: f} }
}

func onPlanBulk(f listFunc) runbooks.TriageClientWrapper {
	return func(c *triage.Client) runbooks.TriageClient { return mutant{Client: c, beforePlan: f} }
}

func (m mutant) Decide(ctx context.Context, rec store.Record, d triage.Decision) (store.Record, error) {
	if d.Action == m.verb {
		return m.decide(ctx, m.Client, rec, d)
	}
	return m.Client.Decide(ctx, rec, d)
}

func (m mutant) PreviewRedrive(
	ctx context.Context, s redrive.Filter, message *queue.Message,
) (redrive.DeadLetter, error) {
	l, err := runbooks.UnmodifiedClient(m.Client).PreviewRedrive(ctx, s, message)
	if err == nil && m.afterPreview != nil {
		err = m.afterPreview(ctx, m.Client, &l)
	}
	return l, err
}

func (m mutant) PlanBulk(
	ctx context.Context, l triage.BulkKeyList, d triage.Decision, p triage.RateAndProgressOptions,
) (triage.BulkDecision, error) {
	if m.beforePlan != nil {
		rec, err := engine.FromClient(m.Dedupe).Load(ctx, l.Keys[0])
		if err != nil {
			return triage.BulkDecision{}, err
		}
		m.beforePlan(&l, rec)
	}
	return m.Client.PlanBulk(ctx, l, d, p)
}
