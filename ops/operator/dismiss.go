package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// defaultDismissLimit keeps a preview short enough to read.
const defaultDismissLimit = 1000

const whyUnreadable = "its record is damaged, or from a newer version"

// Exhausted selects jobs for [Desk.PlanDismissal].
type Exhausted struct {
	Scope // Operation is required. An empty Tenant selects all tenants.

	// OlderThan spares recent jobs, which somebody may still want to redrive. It counts from the last claim.
	OlderThan time.Duration
	// Limit is the most jobs to take; default 1,000. Records that are left don't count, so they cannot block the rest.
	Limit int
}

// A Dismissal sorts the listed records of one operation into exhausted jobs and the others.
type Dismissal struct {
	Jobs []store.Record // to be dismissed, or dismissed; the longest waiting first
	Left []Left
	More bool // the limit was reached before the end of the list
}

// A Left record is one that a batch has not changed, because a person must look at it alone.
type Left struct {
	Key dedupe.Key
	Why string // for people, as in "it is half done"
}

// PlanDismissal finds the exhausted jobs that [Desk.Dismiss] can take off the attention list. It changes nothing.
//
// It leaves every record that is half done, in doubt or running, or has unsent messages. A plain error under
// [dedupe.AtLeastOnce] is no doubt, because that recovery declares a repeat harmless.
//
// On DynamoDB it costs 16 index queries, and one read for each listed record of the scope, up to the limit.
func (d *Desk) PlanDismissal(ctx context.Context, which Exhausted) (Dismissal, error) {
	if which.Operation == "" {
		return Dismissal{}, fmt.Errorf("%w: name the operation whose jobs to dismiss", ErrIncomplete)
	}
	if which.OlderThan < 0 || which.Limit < 0 {
		return Dismissal{}, errors.New("neither OlderThan nor Limit may be negative")
	}
	waiting, err := decision.Listed(ctx, d.ledger(), store.Query{Attention: true}, which.Has)
	if err != nil {
		return Dismissal{}, err
	}
	var plan Dismissal
	limit := cmp.Or(which.Limit, defaultDismissLimit)
	filter := Filter{OlderThan: which.OlderThan}
	for _, listed := range waiting {
		if len(plan.Jobs) == limit {
			plan.More = true
			break
		}
		rec, err := d.Ledger.Load(ctx, listed.Key)
		switch {
		case errors.Is(err, store.ErrDamaged), errors.Is(err, store.ErrNewerSchema):
			plan.leave(listed.Key, whyUnreadable)
		case err != nil:
			return Dismissal{}, err
		case !filter.admits(rec, d.ledger().Now()):
		case d.whyNotInBulk(rec) != "":
			plan.leave(rec.Key, d.whyNotInBulk(rec))
		default:
			plan.Jobs = append(plan.Jobs, rec)
		}
	}
	return plan, nil
}

// Dismiss takes the jobs of a plan off the attention list, and lets their records expire. It dismisses at most
// perSecond jobs a second; 0 means no limit. Each job costs one write and two audit entries, as in [Desk.Decide].
//
// It checks each job again, and writes only if the record still has the plan's revision. The result holds the jobs that
// it has dismissed, and those of plan.Jobs that it has left. The result is also valid after an error, at which Dismiss
// stops. To go on, make a new plan.
func (d *Desk) Dismiss(ctx context.Context, plan Dismissal, by Actor, perSecond float64) (Dismissal, error) {
	done := Dismissal{More: plan.More}
	for _, rec := range plan.Jobs {
		if why := d.whyNotInBulk(rec); why != "" { // The caller may have made the plan by hand.
			done.leave(rec.Key, why)
			continue
		}
		if perSecond > 0 {
			retry.Sleep(ctx, time.Duration(float64(time.Second)/perSecond))
		}
		if err := context.Cause(ctx); err != nil {
			return done, err
		}
		after, err := d.Decide(ctx, rec, Decision{Verb: VerbDismiss, By: by, Revision: rec.Revision})
		if errors.Is(err, store.ErrConflict) {
			done.leave(rec.Key, "it has changed since the preview")
			continue
		}
		if _, unaudited := errors.AsType[*audit.UnauditedError](err); err == nil || unaudited {
			done.Jobs = append(done.Jobs, after)
		}
		if err != nil {
			return done, err
		}
	}
	return done, nil
}

func (d *Desk) whyNotInBulk(rec store.Record) string {
	return decision.WhyNotInBulk(rec, d.ledger().Rules(), d.ledger().Now())
}

func (d *Dismissal) leave(key dedupe.Key, why string) { d.Left = append(d.Left, Left{key, why}) }
