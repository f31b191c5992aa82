package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

// itemOf names a record at the revision that a page shows.
func itemOf(rec store.Record) string { return oncall.Revision(rec) + " " + rec.Key.StoreID() }

func (c *Console) previewDecision(ctx context.Context, v visit) (page, error) {
	f, err := c.planDecision(ctx, v)
	return f.page(http.StatusOK), err
}

func (c *Console) decide(ctx context.Context, v visit) (page, error) {
	f, err := c.planDecision(ctx, v)
	if err != nil {
		return page{}, err
	}
	return c.carryOut(ctx, v, f), nil
}

// planDecision costs one read for each row.
func (c *Console) planDecision(ctx context.Context, v visit) (confirmation, error) {
	f := confirmation{
		Path: "decide", Verb: v.field("verb"), Reason: v.field("reason"), Resend: v.field("resend"),
		ProviderID: v.field("provider-id"), NoProviderID: v.field("no-provider-id") != "",
	}
	items, err := v.items()
	if f.NeedsID = f.Verb == string(operator.VerbFinishStep); f.NeedsID && len(items) > 1 {
		return f, statusError{http.StatusBadRequest, "Each step has its own id, so answer for one at a time."}
	}
	for _, item := range items {
		revision, id, _ := strings.Cut(item, " ")
		switch rec, err := c.load(ctx, id); {
		case err != nil:
			f.Skipped = append(f.Skipped, skipped(rec.Key, err.Error()))
		case oncall.Revision(rec) != revision:
			f.Skipped = append(f.Skipped, c.overtaken(ctx, rec.Key))
		case f.Verb == string(operator.VerbDismiss) && len(items) > 1 && oncall.InDoubt(rec):
			f.Skipped = append(f.Skipped, skipped(rec.Key, "It may have taken effect. Open it, and decide it alone."))
		default:
			c.addDecision(&f, rec)
		}
	}
	return f, err
}

// addDecision accepts only the choices that the advice offers. Overruling a completion is left to the command line.
func (c *Console) addDecision(f *confirmation, rec store.Record) {
	dec := operator.Decision{Verb: operator.Verb(f.Verb), Revision: rec.Revision, Resend: f.Resend}
	advice := c.desk.Advise(rec)
	i := slices.IndexFunc(advice.Choices, func(choice oncall.Choice) bool { return choice.Verb == dec.Verb })
	plan, err := c.desk.Plan(rec, dec)
	if i < 0 || err != nil {
		f.Skipped = append(f.Skipped, skipped(rec.Key, "It does not allow this. "+strings.Join(advice.Text, " ")))
		return
	}
	choice, proposed := advice.Choices[i], c.cfg.SecondPerson && (plan.CanPayAgain || plan.NeedsSkipSteps)
	f.Title, f.Button, f.NeedsResend = choice.When, buttonFor(dec.Verb, rec), f.NeedsResend || plan.NeedsResend
	dec.SkipSteps = plan.NeedsSkipSteps // The words of the choice say so.
	dec.ProviderID, dec.NoProviderID = f.ProviderID, f.NoProviderID
	f.warn(plan.Warning)
	if proposed {
		f.Button = "Propose"
		f.warn("This can pay again or skip a step, so a second person must approve it.")
	}
	do := func(ctx context.Context, by operator.Actor) outcome {
		if dec.By = by; proposed {
			return c.propose(ctx, rec.Key.Hash(), proposal{Decision: dec, Plan: plan, Title: choice.When})
		}
		return c.write(ctx, plan, dec)
	}
	f.Ready = append(f.Ready, step{itemOf(rec), rec, plan.After, plan.Then, do})
}

func buttonFor(verb operator.Verb, rec store.Record) string {
	words := map[string]string{
		"finish-step": "Mark the step as finished", "resolve": "Mark as completed", "allow-retry": "Let it run again",
		"fail": "Mark as failed",
	}
	if oncall.Refused(rec) {
		words["allow-retry"] = "Mark the step as declined"
	}
	return cmp.Or(words[string(verb)], sentence(string(verb)))
}

func (c *Console) write(ctx context.Context, plan operator.Plan, dec operator.Decision) outcome {
	c.deciding.Lock()
	after, err := c.desk.Decide(ctx, plan.Before, dec)
	c.deciding.Unlock()
	if errors.Is(err, store.ErrConflict) {
		return c.overtaken(ctx, plan.Before.Key)
	}
	if err == nil {
		c.watcher.remember(after)
		c.proposals.put(after.Key.Hash(), proposal{})
	}
	if plan.Redelivery > 0 {
		plan.Then += " Expect its message within " + span(plan.Redelivery) + ". If it is a dead letter, redrive it."
	}
	o := outcomeOf(plan.Before.Key, plan.Then, err)
	o.Redrivable = err == nil && plan.Redelivery > 0 && c.trayOf(o.Key.Operation) != nil
	return o
}

// overtaken tells a person that the record has changed, and who was faster.
func (c *Console) overtaken(ctx context.Context, key dedupe.Key) outcome {
	c.deciding.Lock()
	defer c.deciding.Unlock()
	text := "It has changed since you saw it, so nothing was written."
	rec, err := c.load(ctx, key.StoreID())
	if err != nil {
		return skipped(key, text)
	}
	text += " Its state now: " + c.desk.Status(rec) + "."
	for _, e := range slices.Backward(c.storyOf(ctx, rec).Events) {
		if e.Operator != "" && e.Outcome == dedupe.OutcomeApplied.String() {
			return skipped(key, fmt.Sprintf("%s %s decided %s: “%s”", text, e.Operator, ago(e.Time), e.Reason))
		}
	}
	return skipped(key, text)
}
