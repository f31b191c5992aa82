package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/csvtable"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// defaultMaxLatency suits a provider that books a request as it answers.
const defaultMaxLatency = time.Hour

// A Statement is what providers have booked, for [Client.Compare]. Leave out the requests that they have refused.
type Statement struct {
	Scope // Operation is required. An empty Tenant selects all tenants.

	Lines []Line // of one export or several, which may overlap: see [ReadStatement]

	// Steps are the steps that these providers perform. Set it, or a step without any line may go unnoticed.
	// Only these steps can be missing. "pay" covers each round "pay/<id>".
	// Default: each step that a line belongs to, or all steps if there is none.
	Steps []string
	// From and To say that the lines are complete from From until before To. Only a step in that period can be missing.
	// Default: the period that the lines' records prove.
	From, To time.Time
	// MaxLatency is how long a request can take to show in a statement. Raise it if the provider books in batches,
	// or recent payments are reported as missing. Default: one hour.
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

// A Comparison is the result of [Client.Compare].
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
	// Unchecked counts the steps that took effect and have no line, but are too recent to be called missing.
	// If nothing is left of the period, it counts the older ones too.
	Unchecked int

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
func (c *Client) Compare(ctx context.Context, s Statement) (Comparison, error) {
	if err := s.validate(); err != nil {
		return Comparison{}, err
	}
	s.MaxLatency = cmp.Or(s.MaxLatency, defaultMaxLatency)
	ledger := engine.LedgerOf(c.Ledger)
	run := newComparer(s, ledger.Now(), ledger.Rules().SkewMargin)
	for q := (store.Query{Whole: true, Unreadable: run.noteUnreadable}); ; {
		page, err := ledger.List(ctx, q)
		if err != nil {
			return Comparison{}, err // After half a scan, good lines would seem to have no record.
		}
		for i := range page.Records {
			run.add(&page.Records[i])
		}
		run.found.Read += page.Read
		if s.Progress != nil {
			s.Progress(page.Read)
		}
		q.Page = page.Next
		if q.Page == "" {
			return run.finish(), nil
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

// A Line is one booking in a provider's statement.
type Line struct {
	File   string `json:"file,omitempty"`
	Number int    `json:"number"` // of the line in its file

	// Reference holds the step's key that the provider got. The key may be in upper case, lack its hyphens, be
	// wrapped, or stand among other words. With its hyphens, it may also be cut off after 23 characters.
	Reference string `json:"reference,omitempty"`
	// ID is the provider's id, which the step has returned. Lines of one step with the same ID are one booking.
	// Each line without an ID is a booking of its own. So is a line whose ID only repeats its key.
	ID string `json:"id,omitempty"`
}

// Columns name the columns of a statement, in any case. One of Reference and ID may be empty.
type Columns struct {
	Reference, ID string
	// Only leaves out lines that moved no money of ours, such as fees and refused requests.
	// A line is read only if each of these columns has one of its values, in any case.
	Only map[string][]string
}

// ReadStatement reads a statement in CSV. file names it in lines and errors.
//
// leftOut counts the lines that Only leaves out, by the cell that is the cause, in lower case: "status=declined".
// Check those before you call [FindPaid]. If a pending payment is left out, its order looks unpaid, and is paid again.
//
// The header is the first line that has all the columns. It shows the separator: a comma, a semicolon, a tab or a bar.
// If any line below it is malformed, ReadStatement returns only an error with the numbers of those lines.
func ReadStatement(file string, r io.Reader, c Columns) (lines []Line, leftOut map[string]int, _ error) {
	if c.Reference == "" && c.ID == "" {
		return nil, nil, errors.New("operator: name the statement's column of references, or that of ids")
	}
	leftOut = map[string]int{}
	filters := slices.Sorted(maps.Keys(c.Only))
	names := slices.Concat(filters, []string{c.Reference, c.ID})
	names = slices.DeleteFunc(names, func(name string) bool { return name == "" })
	err := csvtable.ReadWithTitle(r, names, checkTitle, func(number int, cells []string) error {
		cell := func(name string) string {
			if name == "" {
				return ""
			}
			return cells[slices.Index(names, name)]
		}
		for _, name := range filters {
			if !slices.ContainsFunc(c.Only[name], func(v string) bool { return strings.EqualFold(v, cell(name)) }) {
				leftOut[strings.ToLower(name+"="+cell(name))]++
				return nil
			}
		}
		if roundedID.MatchString(cell(c.ID)) {
			return errors.New("a spreadsheet has rounded its id; use the provider's own file")
		}
		lines = append(lines, Line{File: file, Number: number, Reference: cell(c.Reference), ID: cell(c.ID)})
		return nil
	})
	if err != nil {
		return nil, nil, fmt.Errorf("the statement %s: %w", file, err)
	}
	return lines, leftOut, nil
}

// roundedID matches a long number after a spreadsheet has saved it. Two bookings would then seem to be one.
var roundedID = regexp.MustCompile(`^\d([.,]\d+)?[Ee]\+\d+$`)

// checkTitle refuses the rows of an earlier export in the same file, whose columns have other names.
func checkTitle(line string) error {
	if len(keysIn(line)) > 0 {
		return errors.New("it is above the header, but holds what may be a step's key")
	}
	return nil
}
