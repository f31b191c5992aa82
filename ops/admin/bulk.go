package admin

import (
	"context"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// A bulk decision retries, terminates or completes many operations at once, for example after a bad deploy. Preview it
// with PlanBulk or PlanExhausted, and apply the preview with DecideBulk. Nobody reviews each record, so the preview is
// strict about the unknown ones, where a step, one call to the provider, may have taken effect.

// A KeyList names the operations of a bulk decision. Only Step is optional.
//
// Take the keys from the provider, or from your own database after it has blocked new orders for them.
// Never take them from the records: a customer who was told of a failure may have ordered again under a new key. The
// old record does not show that, and its retry would pay twice.
type KeyList struct {
	Keys []dedupe.Key
	// State is the state that you expect, such as failed or unknown. A record in any other state is skipped.
	State dedupe.State
	// AsOf is when the list was made. A record that has run or was decided since is skipped, so the same list never
	// retries an operation twice. Keep the time with the list, and never replace it with the current time.
	// [ActionAllowRetry] also skips a record whose maxLatency had not passed by then.
	AsOf time.Time
	// Step is the step that you have asked the provider about. [ActionAllowRetry] skips a record if the outcome of
	// another step is unknown. "pay/*" stands for any iteration of the loop "pay".
	//
	// The default is the operation's name, which is the step of a consumer.Call.
	Step string
}

// ExhaustedFilter selects jobs for [Client.PlanExhausted].
type ExhaustedFilter struct {
	Scope // Operation is required. An empty Tenant selects all tenants.

	// OlderThan spares recent jobs, which somebody may still want to redrive. It counts from the last claim.
	OlderThan time.Duration
	// Limit is the most jobs to take, not counting the skipped ones. Zero means 1,000.
	Limit int
}

func (e ExhaustedFilter) toTriage() triage.ExhaustedFilter {
	return triage.ExhaustedFilter{Scope: triage.Scope(e.Scope), OlderThan: e.OlderThan, Limit: e.Limit}
}

// BatchOptions limits and shows the progress of a long run. The zero value does neither.
type BatchOptions struct {
	// PerSecond is the maximum number of keys to handle in a second.
	// Set it to leave the store's capacity to the workers.
	PerSecond float64
	// Progress feeds a progress bar. It is called after each key, by one goroutine at a time.
	Progress func()
}

// A BulkDecision is one decision for many records: first its preview, and then its result.
type BulkDecision struct {
	Records  []store.Record // to be decided, or decided
	Skipped  []Skipped
	Warnings []string // what to consider first
	HasMore  bool     // [ExhaustedFilter].Limit was reached before all candidates were read

	decision triage.Decision // Only a preview has one, so a result cannot be applied again.
}

// A Skipped record is one that a bulk decision leaves unchanged.
type Skipped struct {
	Key    dedupe.Key
	Reason string // for operators, as in "it is partially completed"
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

// PlanBulk previews a decision for each key of a list, at one read each. A repeated key counts once. An empty list or a
// malformed key is an error.
//
// Leave the decision's Step, Revision, Result and Verified unset, because they describe one record that you have
// checked. So a bulk termination skips each record that is unknown or partially completed.
//
// A bulk retry takes an unknown record only from a list of [dedupe.StateUnknown]. Make that list from the provider's
// response, or the retry could pay twice.
func (c *Client) PlanBulk(ctx context.Context, list KeyList, d Decision, opts BatchOptions) (BulkDecision, error) {
	plan, err := c.triageClient().PlanBulk(ctx, triage.BulkKeyList(list), d.toTriage(),
		triage.RateAndProgressOptions(opts))
	return bulkDecisionFromTriage(plan), err
}

// PlanExhausted previews the termination of one operation's exhausted records, the longest waiting first. It skips
// those that are partially completed, unknown or running, or have unsent messages.
//
// On DynamoDB it costs 16 index queries, and one read for each record of the scope that needs attention, up to the
// limit.
func (c *Client) PlanExhausted(ctx context.Context, which ExhaustedFilter, by Actor) (BulkDecision, error) {
	plan, err := c.triageClient().PlanTerminateExhausted(ctx, which.toTriage(), triage.Actor(by))
	return bulkDecisionFromTriage(plan), err
}

// DecideBulk decides the Records of a preview, up to 16 at a time. It skips each that has changed since.
// A record costs one write and two audit entries, as in [Client.Decide].
//
// The result holds the new records, and all skipped keys: first the preview's, then its own.
// It is also valid after an error, at which DecideBulk stops. To continue, make a new preview.
func (c *Client) DecideBulk(ctx context.Context, plan BulkDecision, opts BatchOptions) (BulkDecision, error) {
	done, err := c.triageClient().DecideBulk(ctx, plan.toTriage(), triage.RateAndProgressOptions(opts))
	return bulkDecisionFromTriage(done), err
}
