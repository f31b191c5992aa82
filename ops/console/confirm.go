package console

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// A confirmation is an action on the rows that a form lists. Decisions and redrives both go from a preview, through a
// reason, to a report. No form can say "all that match".
type confirmation struct {
	Path          string // "decide" or "redrive"
	Verb, Queue   string
	Title, Button string
	Ready         []rowAction
	Skipped       []outcome
	Warnings      []string
	Harmless      bool // No row can pay again, so all go at once without a typed number.
	NeedsResend   bool
	NeedsID       bool   // of the provider, for a step that took effect
	WhyVerify     string // why the operator must confirm a check at the provider, or ""

	Reason, Resend string
	ProviderID     string
	NoProviderID   bool
	Verified       bool
	Problem        string // what the person must correct
}

// A rowAction is the action on one row.
type rowAction struct {
	Item          string // names the row as the person saw it
	Before, After store.Record
	Then          string
	do            func(context.Context, admin.Actor) outcome
}

// An outcome says what became of one row.
type outcome struct {
	label
	Key        dedupe.Key
	Detail     string
	Redrivable bool // The operation now waits for a message, which may be a dead letter.
}

// A report is the result of an action. Its address can be shared.
type report struct {
	Verdict  verdict
	By       admin.Actor
	At       time.Time
	Outcomes []outcome
	Rest     []string     // the items that wait for another confirmation
	Form     confirmation // without its rows
}

func done(key dedupe.Key, detail string) outcome {
	return outcome{label: label{"Done", toneGood}, Key: key, Detail: detail}
}

func skipped(key dedupe.Key, why string) outcome {
	return outcome{label: label{"Skipped", toneWarn}, Key: key, Detail: why}
}

// outcomeOf reports a write. then describes its success.
func outcomeOf(key dedupe.Key, then string, err error) outcome {
	_, stands := errors.AsType[*audit.UnauditedError](err)
	switch {
	case err == nil:
		return done(key, then)
	case stands:
		return outcome{label: label{"Done, but not fully audited", toneWarn}, Key: key, Detail: err.Error()}
	}
	// A write that timed out may have landed.
	detail := err.Error() + ". Open the operation to see where it stands."
	return outcome{label: label{"Error", toneBad}, Key: key, Detail: detail}
}

// items returns the selected rows, each once.
func (v visit) items() (items []string, err error) {
	if n := len(v.form["item"]); n == 0 || n > maxRows {
		return nil, statusError{http.StatusBadRequest, fmt.Sprintf("Select between 1 and %d rows.", maxRows)}
	}
	for _, item := range v.form["item"] {
		if !slices.Contains(items, item) {
			items = append(items, item)
		}
	}
	return items, nil
}

func (f *confirmation) warn(text string) {
	if text != "" && !slices.Contains(f.Warnings, text) {
		f.Warnings = append(f.Warnings, text)
	}
}

func (f *confirmation) page(status int) page {
	return page{template: "confirm", Title: "Confirm", Data: f, status: status}
}

// carryOut acts only on the first row, unless the person asked for all.
func (c *Console) carryOut(ctx context.Context, v visit, f confirmation) page {
	all := v.form.Has("all")
	switch {
	case f.Reason == "":
		f.Problem = "Give a reason."
	case f.WhyVerify != "" && !f.Verified:
		f.Problem = "Ask the provider first, then tick the box."
	case f.NeedsResend && f.Resend == "":
		f.Problem = "Say who sends the message again."
	case f.NeedsID && (f.ProviderID == "") != f.NoProviderID:
		f.Problem = "Either give the provider's id, or tick the box to go on without one."
	case len(f.ProviderID) > admin.MaxProviderID:
		f.Problem = "The provider's id is too long. Give only the id."
	case all && !f.Harmless && v.field("count") != strconv.Itoa(len(f.Ready)+len(f.Skipped)):
		f.Problem = "To do all at once, type the number of rows."
	}
	if f.Problem != "" {
		return f.page(http.StatusUnprocessableEntity)
	}
	r := report{By: admin.Actor{Name: v.Name, Reason: f.Reason}, Outcomes: f.Skipped, Form: f}
	r.Form.Ready = nil
	for i, s := range f.Ready {
		o := s.do(ctx, r.By)
		r.Outcomes = append(r.Outcomes, o)
		// Going on after an error would let later dead letters overtake this one.
		if !all || o.Tone == toneBad {
			for _, later := range f.Ready[i+1:] {
				r.Rest = append(r.Rest, later.Item)
			}
			break
		}
	}
	return c.publish(r)
}

// publish stores a report and redirects to it, so that reloading the page repeats nothing.
func (c *Console) publish(r report) page {
	c.watcher.outdated.Store(true)
	r.At = time.Now()
	r.Verdict = verdict{Tone: r.Outcomes[0].Tone, Text: r.Outcomes[0].Text}
	counts := map[string]int{}
	for _, o := range r.Outcomes {
		counts[strings.ToLower(o.Text)]++
	}
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		parts = append(parts, number(counts[name])+" "+name)
	}
	if len(r.Outcomes)+len(r.Rest) > 1 {
		r.Verdict.Text = strings.Join(parts, ", ")
	}
	if len(parts) > 1 {
		r.Verdict.Tone = toneWarn
	}
	id := rand.Text()
	c.reports.put(id, r)
	return page{location: "report?id=" + id}
}

func (c *Console) showReport(_ context.Context, v visit) (page, error) {
	r, ok := c.reports.get(v.field("id"))
	if !ok {
		return page{}, statusError{http.StatusNotFound, "This report is gone. The page Decisions shows what was done."}
	}
	return page{template: "report", Title: r.Verdict.Text, Data: r}, nil
}
