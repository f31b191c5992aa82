package admin

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// A bulk decision retries, terminates or completes many operations at once, for example after a bad deploy. Preview it
// with PlanBulk or PlanExhausted, and apply the preview with DecideBulk. Because the records are not reviewed
// individually, the preview is conservative about those with an unknown outcome, where a step (a call to the provider)
// may already have taken effect.

// A KeyList identifies the operations that a bulk decision applies to. All fields except Step are required.
//
// Get the keys from the provider, or from your own database once it blocks new orders for them. Never build the list
// from claimonce's records: a customer who was told about a failure may have ordered again under a new key. The old
// record does not show the new order, so retrying it would pay twice.
type KeyList struct {
	Keys []dedupe.Key
	// State is the state that you expect the records to be in, such as failed or unknown. A record in any other state
	// is skipped.
	State dedupe.State
	// AsOf is when the list was created. Any operation that has run or been decided since then is skipped, so the same
	// list never retries an operation twice. Store this time with the list, and never replace it with the current time.
	// [ActionAllowRetry] also skips records whose maxLatency had not elapsed by AsOf.
	AsOf time.Time
	// Step is the step whose outcome you checked with the provider. [ActionAllowRetry] skips a record if the outcome of
	// any other step is unknown. "pay/*" matches any iteration of the loop "pay".
	//
	// The default is the operation's name, which is also the step name that consumer.Call uses.
	Step string
}

// ExhaustedFilter selects jobs for [Client.PlanExhausted].
type ExhaustedFilter struct {
	Scope // Operation is required. An empty Tenant selects all tenants.

	// OlderThan excludes recent jobs, which someone may still want to redrive. Age is measured from the last claim.
	OlderThan time.Duration
	// Limit is the maximum number of jobs to select, not counting skipped jobs. Zero means 1,000.
	Limit int
}

func (e ExhaustedFilter) toTriage() triage.ExhaustedFilter {
	return triage.ExhaustedFilter{Scope: triage.Scope(e.Scope), OlderThan: e.OlderThan, Limit: e.Limit}
}

// BatchOptions configures rate limiting and progress reporting for a bulk call. The zero value disables both.
type BatchOptions struct {
	// PerSecond is the maximum number of keys to process per second. Set it to leave enough store capacity for the
	// workers.
	PerSecond float64
	// Progress, if set, is called after each key, for example to update a progress bar. Calls are never concurrent.
	Progress func()
}

// A BulkDecision is either the preview or the result of applying one decision to many records.
type BulkDecision struct {
	Records  []store.Record // in a preview, the records to change; in a result, the updated records
	Skipped  []Skipped
	Warnings []string // warnings to review before applying the decision
	HasMore  bool     // [ExhaustedFilter].Limit was reached before all candidates were read

	decision triage.Decision // set only in a preview, so that a result cannot be applied again
}

// A Skipped record is one that a bulk decision leaves unchanged.
type Skipped struct {
	Key    dedupe.Key
	Reason string // explanation for the operator, such as "it is partially completed"
}

func bulkDecisionFromTriage(b triage.BulkDecision) BulkDecision {
	public := BulkDecision{Records: b.Records, Warnings: b.Warnings, HasMore: b.HasMore, decision: b.Decision}
	for _, s := range b.Skipped {
		public.Skipped = append(public.Skipped, Skipped(s))
	}
	return public
}

func (b BulkDecision) toTriage() triage.BulkDecision {
	bulk := triage.BulkDecision{Records: b.Records, Warnings: b.Warnings, HasMore: b.HasMore, Decision: b.decision}
	for _, s := range b.Skipped {
		bulk.Skipped = append(bulk.Skipped, triage.SkippedRecord(s))
	}
	return bulk
}

// PlanBulk previews a decision for every key in list, at a cost of one read per key. Duplicate keys are ignored. It
// returns an error if the list is empty or contains a malformed key.
//
// Leave the decision's Step, Revision, Result and Verified unset, because they apply only to a single record that you
// have checked. As a result, a bulk termination skips records that are unknown or partially completed.
//
// A bulk retry includes unknown records only if the list's State is [dedupe.StateUnknown]. Build such a list from what
// the provider reports, or the retry could pay twice.
func (c *Client) PlanBulk(ctx context.Context, list KeyList, d Decision, opts BatchOptions) (BulkDecision, error) {
	plan, err := c.triageClient().PlanBulk(ctx, triage.BulkKeyList(list), d.toTriage(),
		triage.RateAndProgressOptions(opts))
	return bulkDecisionFromTriage(plan), err
}

// PlanExhausted previews the termination of one operation's exhausted records, starting with those that have waited
// longest. It skips records that are partially completed, unknown or running, or that have unsent messages.
//
// On DynamoDB it costs 16 index queries, plus one read for each in-scope record that needs attention, up to the limit.
func (c *Client) PlanExhausted(ctx context.Context, filter ExhaustedFilter, by Actor) (BulkDecision, error) {
	plan, err := c.triageClient().PlanTerminateExhausted(ctx, filter.toTriage(), triage.Actor(by))
	return bulkDecisionFromTriage(plan), err
}

// DecideBulk applies a previewed decision to plan.Records, up to 16 at a time, skipping any record that has changed
// since the preview. Each record costs one write and two audit entries, as in [Client.Decide].
//
// The result contains the updated records and all skipped keys, starting with those that the preview skipped.
// DecideBulk stops at the first error but still returns a valid result. To continue, create a new preview.
func (c *Client) DecideBulk(ctx context.Context, plan BulkDecision, opts BatchOptions) (BulkDecision, error) {
	result, err := c.triageClient().DecideBulk(ctx, plan.toTriage(), triage.RateAndProgressOptions(opts))
	return bulkDecisionFromTriage(result), err
}
