package console

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/claimonce/claimonce/audit"
	"github.com/claimonce/claimonce/dedupe"
)

// A story is an operation's timeline.
type story struct {
	Events   []event
	Chapters []chapter
	Missing  string // what the timeline lacks, and why
}

// A chapter holds the events of one attempt, or of one person.
type chapter struct {
	label
	Events []event
}

func (c *Console) storyOf(ctx context.Context, rec dedupe.Record) story {
	s := story{Missing: "This console reads no audit table, so earlier attempts and decisions are missing."}
	if c.desk.Archive != nil {
		entries, err := c.desk.Archive.History(ctx, rec.Key)
		s.Events, s.Missing = eventsOf(entries), ""
		if err != nil {
			s.Missing = "The audit trail could not be read: " + err.Error()
		}
	}
	claim := slices.IndexFunc(s.Events, func(e event) bool { return e.Event == "claim" })
	if claim < 0 {
		s.Missing = cmp.Or(s.Missing, "The audit trail has no entries from workers, so earlier attempts are missing.")
		s.add(rec.ClaimedAt, "A worker claimed it", toneInfo)
	}
	for _, m := range rec.Marks {
		// A mark's time is cut to the millisecond, and must not sort before its claim's entry.
		s.add(m.At.Add(time.Millisecond), "It began the step “"+m.Step+"”", toneInfo)
	}
	if claim < 0 && rec.NeedsAttention != 0 {
		s.add(rec.AttentionAt.Add(time.Millisecond), "It joined the attention list", toneWarn)
	}
	s.arrange()
	return s
}

func (s *story) add(at time.Time, text, tone string) {
	s.Events = append(s.Events, event{Entry: audit.Entry{Time: at}, label: label{text, tone}})
}

func (s *story) arrange() {
	slices.SortStableFunc(s.Events, func(a, b event) int { return a.Time.Compare(b.Time) })
	attempts, attempt := 0, "Last attempt"
	for i, e := range s.Events {
		s.Events[i].X = percent(s.Events[0].Time, e.Time, time.Now())
		if e.Event == "claim" && e.To == "in_progress" && (e.From != e.To || len(e.Notes) > 0) {
			attempts++ // An entry's own count starts again after a release.
			attempt = "Attempt " + number(attempts)
		}
		title := cmp.Or(e.Operator, attempt)
		if e.Event == "take" || e.Event == "resolve" {
			title = cmp.Or(e.Operator, "Reconciler")
		}
		if i == 0 || s.Chapters[len(s.Chapters)-1].Text != title {
			s.Chapters = append(s.Chapters, chapter{})
		}
		last := &s.Chapters[len(s.Chapters)-1]
		last.label, last.Events = label{title, e.Tone}, append(last.Events, e)
	}
}
