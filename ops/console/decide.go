package console

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/store"
)

// itemOf names a record at the revision that a page shows.
func itemOf(rec store.Record) string { return admin.Revision(rec) + " " + rec.Key.StoreID() }

func (c *Console) previewDecision(ctx context.Context, v visit) (page, error) {
	f, err := c.planDecision(ctx, v)
	f.Verified = false // A link must not tick the box for the operator.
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
		Verified: v.field("verified") != "",
	}
	items, err := v.items()
	verb := admin.Verb(f.Verb)
	f.NeedsID = verb == admin.VerbCompleteStep
	if f.NeedsID && len(items) > 1 {
		return f, statusError{http.StatusBadRequest, "Each step has its own id, so answer for one at a time."}
	}
	for _, item := range items {
		revision, id, _ := strings.Cut(item, " ")
		switch rec, err := c.load(ctx, id); {
		case err != nil:
			f.Skipped = append(f.Skipped, skipped(rec.Key, err.Error()))
		case admin.Revision(rec) != revision:
			f.Skipped = append(f.Skipped, c.overtaken(ctx, rec.Key))
		case len(items) > 1 && whyAlone(verb, rec) != "":
			f.Skipped = append(f.Skipped, skipped(rec.Key, whyAlone(verb, rec)+" Open it, and decide it alone."))
		default:
			c.addDecision(&f, rec)
		}
	}
	return f, err
}

// whyAlone says why a decision about several rows must skip this record, or returns "".
func whyAlone(verb admin.Verb, rec store.Record) string {
	switch {
	case verb == admin.VerbTerminate && admin.WhyVerify(rec) != "":
		return sentence(admin.WhyVerify(rec)) + "."
	case verb == admin.VerbAllowRetry && rec.Finished():
		return "It has ended, and its record does not show whether a new order has replaced it."
	}
	return ""
}

// addDecision accepts only the choices that the advice offers. The others are left to the command line.
func (c *Console) addDecision(f *confirmation, rec store.Record) {
	dec := admin.Decision{Verb: admin.Verb(f.Verb), Revision: rec.Revision, Resend: f.Resend}
	advice := c.client.Advise(rec)
	i := slices.IndexFunc(advice.Choices, func(choice admin.Choice) bool { return choice.Verb == dec.Verb })
	plan, err := c.client.Plan(rec, dec)
	if i < 0 || err != nil {
		f.Skipped = append(f.Skipped, skipped(rec.Key, "It does not allow this. "+strings.Join(advice.Text, " ")))
		return
	}
	choice := advice.Choices[i]
	proposed := c.cfg.SecondPerson && (plan.CanPayAgain || plan.NeedsSkipSteps)
	f.Title = choice.When
	f.Button = verbLabel(dec.Verb)
	f.NeedsResend = f.NeedsResend || plan.NeedsResend
	if plan.NeedsVerified {
		f.WhyVerify = admin.WhyVerify(rec)
		dec.Verified = f.Verified
	}
	// These two need no checkbox, because the label of the chosen action already states them.
	dec.SkipSteps = plan.NeedsSkipSteps
	dec.DropMessages = plan.NeedsDropMessages
	dec.ProviderID = f.ProviderID
	dec.NoProviderID = f.NoProviderID
	f.warn(plan.Warning)
	if proposed {
		f.Button = "Propose"
		f.warn("This can pay again or skip a step, so a second person must approve it.")
	}
	do := func(ctx context.Context, by admin.Actor) outcome {
		dec.By = by
		if proposed {
			return c.propose(ctx, rec.Key.Hash(), proposal{Decision: dec, Plan: plan, Title: choice.When})
		}
		return c.write(ctx, plan, dec)
	}
	f.Ready = append(f.Ready, rowAction{Item: itemOf(rec), Before: rec, After: plan.After, Then: plan.Then, do: do})
}

func (c *Console) write(ctx context.Context, plan admin.Plan, dec admin.Decision) outcome {
	c.deciding.Lock()
	after, err := c.client.Decide(ctx, plan.Before, dec)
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
	awaitsMessage := after.State == store.StateRetryable && admin.HasMessage(after)
	o.Redrivable = err == nil && awaitsMessage && c.trayOf(o.Key.Operation) != nil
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
	text += " Its state now: " + c.client.Status(rec) + "."
	for _, e := range slices.Backward(c.storyOf(ctx, rec).Events) {
		if e.Operator != "" && e.Outcome == dedupe.OutcomeApplied.String() {
			return skipped(key, fmt.Sprintf("%s %s decided %s: “%s”", text, e.Operator, ago(e.Time), e.Reason))
		}
	}
	return skipped(key, text)
}

// proposalLife is short, because the provider's answer behind a proposal goes stale.
const proposalLife = time.Hour

// A proposal is a decision or a redrive that waits for a second person. It holds only for the proposed revision.
type proposal struct {
	admin.Decision
	admin.Plan
	ID, Title string
	At        time.Time
	answered  *atomic.Bool
}

// over is true for the zero proposal too.
func (p proposal) over() bool { return time.Since(p.At) > proposalLife || p.answered.Load() }

func (p proposal) isBy(who Person) bool { return strings.EqualFold(p.By.Name, who.Name) }

// credit puts the first person into the second person's audit entry.
func (p proposal) credit() string { return "proposed by " + p.By.Name + ": " + p.By.Reason }

func (c *Console) propose(ctx context.Context, id string, p proposal) outcome {
	key := p.Before.Key
	if err := c.client.Announce(ctx, p.By, eventPropose+string(p.Verb), p.Before); err != nil {
		return outcomeOf(key, "", err)
	}
	p.ID = rand.Text()
	p.At = time.Now()
	p.answered = new(atomic.Bool)
	c.proposals.put(id, p)
	const detail = "Nothing has changed yet. Ask a second person to approve it."
	return outcome{label: label{"Proposed", toneInfo}, Key: key, Detail: detail}
}

// takeProposal lets only one answer through. The ID stops an answer from reaching a newer proposal.
func (c *Console) takeProposal(v visit, approving bool) (proposal, error) {
	p, _ := c.proposals.get(v.field("hash"))
	switch {
	case approving && p.isBy(v.Person):
		return p, statusError{http.StatusForbidden, "You cannot approve your own proposal. Ask a second person."}
	case p.ID != v.field("proposal") || p.over() || p.answered.Swap(true):
		return p, statusError{http.StatusConflict, "This proposal has expired, or was answered or replaced."}
	}
	return p, nil
}

func (c *Console) approve(ctx context.Context, v visit) (page, error) {
	p, err := c.takeProposal(v, true)
	if err != nil {
		return page{}, err
	}
	p.By = admin.Actor{Name: v.Name, Reason: p.credit()}
	o := c.write(ctx, p.Plan, p.Decision)
	p.answered.Store(o.Tone != toneBad) // After an error, the approval can be tried again.
	return c.publish(report{By: p.By, Outcomes: []outcome{o}, Form: confirmation{Title: p.Title}}), nil
}

func (c *Console) reject(ctx context.Context, v visit) (page, error) {
	p, err := c.takeProposal(v, false)
	if err != nil {
		return page{}, err
	}
	if err = c.client.Announce(ctx, admin.Actor{Name: v.Name}, eventReject, p.Before); err != nil {
		p.answered.Store(false)
	}
	return page{location: linkTo(p.Before.Key)}, err
}
