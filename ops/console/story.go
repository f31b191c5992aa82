package console

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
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

func (c *Console) storyOf(ctx context.Context, rec store.Record) story {
	s := story{Missing: "This console reads no audit table, so earlier attempts and decisions are missing."}
	if c.desk.Archive != nil {
		entries, err := c.desk.Archive.History(ctx, rec.Key)
		s.Events, s.Missing = eventsOf(entries), ""
		if err != nil {
			s.Missing = "The audit trail could not be read: " + err.Error()
		}
	}
	if !slices.ContainsFunc(s.Events, event.isClaim) {
		s.Missing = cmp.Or(s.Missing, "The audit trail has no entries from workers, so this is only the last attempt.")
		s.insert(audit.Entry{Time: rec.ClaimedAt, Event: "claim"}, label{"A worker claimed it", toneInfo})
		if rec.State == store.StateUnknown {
			s.insert(audit.Entry{Time: rec.AttentionAt}, label{"It joined the attention list", toneWarn})
		}
	}
	for _, m := range slices.Backward(rec.Marks) {
		s.insert(audit.Entry{Time: m.At}, label{"It began the step “" + m.Step + "”", toneInfo})
	}
	s.arrange()
	return s
}

func (e event) isClaim() bool { return e.Event == "claim" }

// insert adds what the record knows. Its times are whole milliseconds. Within one, only a claim comes earlier.
func (s *story) insert(entry audit.Entry, l label) {
	at := 0
	for i, e := range s.Events {
		if e.Time.Before(entry.Time) || e.isClaim() && e.Time.Sub(entry.Time) < time.Millisecond {
			at = i + 1
		}
	}
	s.Events = slices.Insert(s.Events, at, event{Entry: entry, label: l})
}

func (s *story) arrange() {
	attempts, attempt := 0, "Last attempt"
	for i, e := range s.Events {
		s.Events[i].X = percent(s.Events[0].Time, e.Time, time.Now())
		if e.isClaim() && e.To == "in_progress" && (e.From != e.To || len(e.Notes) > 0) {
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
