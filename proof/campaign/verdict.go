package main

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/store"
)

// Verdict is what the provider's journal and the records say about the operations that were asked for.
type Verdict struct {
	Operations   int `json:"operations"`
	TwoSteps     int `json:"two_steps"`      // operations that make a hold before the payment
	Effects      int `json:"effects"`        // of both steps
	Holds        int `json:"holds"`          // the part of Effects that are holds
	Double       int `json:"double_effects"` // effects beyond a step's first
	DoubleHolds  int `json:"double_holds"`   // the part of Double that are holds
	Failed       int `json:"failed"`         // declined, and correctly without payment
	Lost         int `json:"lost"`           // unfinished, or a step was neither performed nor declined
	Contradicted int `json:"contradicted"`   // record and journal disagree
	Strange      int `json:"strange"`        // effects that nobody asked for
}

// An order is what a producer asked for, and what the provider will decline.
type order struct{ twoSteps, holdDeclined, declined bool }

// effects counts the effects of each step of one operation.
type effects struct{ holds, payments int }

// An ending is what the record of an operation says.
type ending struct {
	state    store.State
	halfDone bool
}

// judge compares orders, effects and records. All three are listed by the operation's key.
func judge(made map[string]order, paid map[string]effects, records map[string]ending) (v Verdict, wrong []string) {
	v.Operations = len(made)
	note := func(n *int, by int, key, what string) {
		*n += by
		wrong = append(wrong, fmt.Sprintf("%s: %s; %+v, record %v", key, what, paid[key], records[key].state))
	}
	for _, key := range slices.Sorted(maps.Keys(paid)) {
		n := paid[key]
		v.Effects, v.Holds = v.Effects+n.holds+n.payments, v.Holds+n.holds
		o, asked := made[key]
		switch again := max(n.holds-1, 0); {
		case !asked:
			note(&v.Strange, n.holds+n.payments, key, "nobody asked for it")
		case !o.twoSteps && n.holds > 0:
			note(&v.Strange, n.holds, key, "nobody asked for a hold")
		case again > 0 || n.payments > 1:
			v.DoubleHolds += again
			note(&v.Double, again+max(n.payments-1, 0), key, "a step took effect more than once")
		}
	}
	for _, key := range slices.Sorted(maps.Keys(made)) {
		o, n, end := made[key], paid[key], records[key]
		if o.twoSteps {
			v.TwoSteps++
		}
		switch failed := end.state == store.StateFailed; {
		case end.state != store.StateCompleted && !failed, o.lacks(n):
			note(&v.Lost, 1, key, "lost")
		case (n.payments > 0) == failed, failed && (n.holds > 0) != end.halfDone:
			note(&v.Contradicted, 1, key, "record and journal differ")
		case failed:
			v.Failed++
		}
	}
	return v, wrong
}

// lacks reports whether a step was skipped that should have taken effect.
func (o order) lacks(n effects) bool {
	if o.twoSteps && n.holds == 0 {
		return !o.holdDeclined || n.payments > 0
	}
	return n.payments == 0 && !o.declined
}

// judge reads the journal and the records, and gives the verdict.
func (s *scene) judge(ctx context.Context, began time.Time, p *producer, c *crew) (result, error) {
	bank, err := psp.Open(psp.Config{Kind: s.provider, Journal: s.journal()})
	if err != nil {
		return result{}, err
	}
	defer func() { _ = bank.Close() }()
	paid := map[string]effects{}
	for _, r := range bank.Ledger() {
		n := paid[r.Operation]
		if strings.HasPrefix(r.Reference, stepHold) {
			n.holds++
		} else {
			n.payments++
		}
		paid[r.Operation] = n
	}
	records := map[string]ending{}
	for q := (store.Query{Whole: true}); ; {
		page, err := s.store.List(ctx, q)
		if err != nil {
			return result{}, err
		}
		for _, r := range slices.DeleteFunc(page.Records, engine.IsBookmark) {
			records[r.Key.ID] = ending{r.State, r.HalfDone()}
		}
		if q.Page = page.Next; q.Page == "" {
			break
		}
	}
	v, wrong := judge(p.orders, paid, records)
	if len(wrong) > 0 {
		file := filepath.Join(s.dir, s.name+".wrong")
		fmt.Fprintf(os.Stdout, "what is wrong, also in %s:\n%s\n",
			file, strings.Join(wrong[:min(len(wrong), 20)], "\n"))
		if err := os.WriteFile(file, []byte(strings.Join(wrong, "\n")+"\n"), 0o600); err != nil {
			return result{}, err
		}
	}
	_, _, written, err := s.backlog(ctx)
	if err != nil {
		return result{}, err
	}
	r := s.count(began, v, p, c, records, written)
	r.Books, err = checkBooks(ctx, s.store, began, bank.Ledger())
	return r, err
}

// settlements says how unknown outcomes were resolved, the most frequent first.
func settlements(all []result) []line {
	sum := map[string]int{}
	for _, r := range all {
		for how, n := range r.Unknown {
			sum[inWords(how)] += n
		}
	}
	var lines []line
	commonFirst := func(a, b string) int { return cmp.Or(sum[b]-sum[a], strings.Compare(a, b)) }
	for _, how := range slices.SortedFunc(maps.Keys(sum), commonFirst) {
		lines = append(lines, line{how, sum[how]})
	}
	return lines
}

// stories lists each unknown outcome under its story.
func stories(all []result) string {
	keys := map[string][]string{}
	for _, r := range all {
		for l := range strings.Lines(r.Stories) {
			key, story, _ := strings.Cut(strings.TrimSpace(l), ": ")
			keys[story] = append(keys[story], key)
		}
	}
	var b strings.Builder
	commonFirst := func(a, b string) int { return cmp.Or(len(keys[b])-len(keys[a]), strings.Compare(a, b)) }
	for _, story := range slices.SortedFunc(maps.Keys(keys), commonFirst) {
		fmt.Fprintf(&b, "%s: %d\n", inWords(story), len(keys[story]))
		last := ""
		for _, key := range keys[story] {
			run, n, _ := strings.Cut(key, "-")
			if run != last {
				fmt.Fprintf(&b, "%s   %s:", map[bool]string{false: "\n"}[last == ""], run)
				last = run
			}
			fmt.Fprintf(&b, " %s", n)
		}
		b.WriteString("\n\n")
	}
	return b.String()
}

// inWords turns a report from [decided] or the operator into prose.
func inWords(told string) string {
	return strings.NewReplacer(
		"unknown by claim", "abandoned, as another delivery found",
		"unknown by take", "abandoned, as a reconciler found",
		"unknown by release", "its handler ended in doubt", "unknown by fail", "declined after a doubt",
		"resolve retryable", "a reconciler asked: not paid, so it ran again",
		"resolve found", "a reconciler asked: the step took effect, so the handler went on",
		"resolve completed", "a reconciler asked: paid",
		"complete completed", "its own worker reported the effect late",
		"release retryable", "its own worker gave it back late",
		"fail failed", "its own worker reported the decline late",
		"operator failed", "a person resolved it as declined",
		"untold ", "not reported, for example because of a kill; the record says ",
	).Replace(told)
}
