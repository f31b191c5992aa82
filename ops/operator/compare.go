package operator

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// defaultMaxLatency suits a provider that books a request as it answers.
const defaultMaxLatency = time.Hour

// A Statement is what providers have booked, for [Desk.Compare]. Leave out the requests that they have refused.
type Statement struct {
	Scope // Operation is required. An empty Tenant selects all tenants.

	Lines []Line // of one export or several, which may overlap: see [ReadStatement]

	// Steps are the steps that these providers perform. Only they can be missing. "pay" covers each round "pay/<id>".
	// Default: each step that a line belongs to, or all steps if there is none.
	Steps []string
	// From and To say that the lines are complete from From until before To. Only a step in that period can be missing.
	// Default: the period that the lines' records prove.
	From, To time.Time
	// MaxLatency is how long a request can take to show in a statement. Default: one hour.
	MaxLatency time.Duration

	// Progress, if set, is told how many records each page of the scan has read. It may wait, to slow the scan down.
	Progress func(read int)
}

// A Kind says how a statement and the records differ.
type Kind string

// The kinds of difference, the gravest first.
const (
	Twice      Kind = "twice"      // The step was booked more than once, or under another id than its record has.
	Denied     Kind = "denied"     // The step was booked, but its record says that it had no effect.
	Missing    Kind = "missing"    // The record says that the step took effect, but no line has it.
	NoRecord   Kind = "no_record"  // No record has the line's key or id.
	Unreadable Kind = "unreadable" // The record is damaged or newer, so it was not compared. Key may be zero.
)

// A Difference is one step, or one line, that a person must look at.
type Difference struct {
	Kind  Kind
	Key   dedupe.Key // zero for NoRecord
	Step  string
	Lines []Line // one for each booking

	// RecordedID is the id that the step has returned. Show it only to a person who may see the operation's result.
	RecordedID string
}

// A Comparison is the result of [Desk.Compare].
type Comparison struct {
	Differences []Difference // by kind, and then by key

	Agreed int // steps that were booked once, as their records say
	Open   int // steps that were booked once, and are still running or in doubt

	// Elsewhere counts the lines that belong to another operation or tenant. They are not compared.
	Elsewhere map[Scope]int
	// Foreign are the lines with neither a step's key nor a known id, such as fees and payments by hand.
	// If no line has a key, or most payments in their file lack theirs, such lines are differences instead.
	Foreign []Line
	// Repeats counts the lines that have the id of an earlier line of their step. They count as the same booking.
	Repeats int

	// Steps, From and To say where missing effects were looked for: in these steps, if they began and ended in this
	// period. It is shorter than the statement's, whose edges are unsure. The times are zero if nothing is left of it.
	// No Steps means all steps.
	Steps    []string
	From, To time.Time

	Read     int // records of all operations
	Records  int // records in the scope
	Imported int // records in the scope that were imported. They have no steps, so their rounds cannot be found.
}

// Compare checks a statement against the records, and changes nothing. It matches a line by every key that a step has
// had, and otherwise by the provider's id. A step that is running or in doubt differs only if it was booked twice.
// docs/books.md says what a comparison cannot see.
//
// Get the statement first, so that no line is newer than its record. Compare scans the whole store once. On DynamoDB
// that costs half a read unit for each 4 KiB.
func (d *Desk) Compare(ctx context.Context, s Statement) (Comparison, error) {
	if err := s.validate(); err != nil {
		return Comparison{}, err
	}
	s.MaxLatency = cmp.Or(s.MaxLatency, defaultMaxLatency)
	c := newComparer(s, d.ledger().Now(), d.ledger().Rules().SkewMargin)
	for q := (store.Query{Whole: true, Unreadable: c.noteUnreadable}); ; {
		page, err := d.ledger().List(ctx, q)
		if err != nil {
			return Comparison{}, err // After half a scan, good lines would seem to have no record.
		}
		for i := range page.Records {
			c.add(&page.Records[i])
		}
		c.found.Read += page.Read
		if s.Progress != nil {
			s.Progress(page.Read)
		}
		q.Page = page.Next
		if q.Page == "" {
			return c.finish(), nil
		}
	}
}

func (s Statement) validate() error {
	switch {
	case s.Operation == "":
		return errors.New("operator: name the operation whose records to compare")
	case s.MaxLatency < 0:
		return errors.New("operator: MaxLatency must not be negative")
	case !s.To.IsZero() && !s.From.Before(s.To):
		return errors.New("operator: the period must begin before it ends")
	}
	return nil
}
