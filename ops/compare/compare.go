package compare

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/internal/stdext/configcheck"
	"github.com/claimonce/claimonce/internal/tablescan"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// defaultMaxLatency suits a provider that books a request as it responds.
const defaultMaxLatency = time.Hour

// ErrInconclusive means that a comparison could not check all that it was asked to. The error says what to change.
var ErrInconclusive = errors.New("compare: the comparison is inconclusive")

// An inconclusiveError lists what a comparison could not check. It matches [ErrInconclusive].
type inconclusiveError struct {
	gaps         []string
	unclassified bool // One of the gaps asks the caller to classify lines.
}

func (e *inconclusiveError) Error() string {
	return fmt.Sprintf("%v:\n  - %s", ErrInconclusive, strings.Join(e.gaps, "\n  - "))
}

func (e *inconclusiveError) Unwrap() error { return ErrInconclusive }

func (e *inconclusiveError) Is(target error) bool {
	return e.unclassified && target == sentinel.ErrUnclassifiedLines
}

// A Scope selects records. An empty field matches everything.
type Scope struct{ Tenant, Operation string }

func (s Scope) contains(k dedupe.Key) bool { return triage.Scope(s).Contains(k) }

// A Statement lists the payments that providers have made, for [Run].
type Statement struct {
	Scope // Operation is required. An empty Tenant selects all tenants.

	Lines []StatementLine // of one export or several, which may overlap: see [ReadStatement]

	// Steps are the steps that these providers perform, and the only ones that can be missing. Set it if the handler
	// has other steps too. "pay" covers each iteration "pay/<id>".
	//
	// The default is each step that a line belongs to, or all steps if there is none.
	Steps []string
	// From and To say that the lines are complete from From until before To. Only a step in that period can be missing.
	// Without both, Run guesses a period from the lines' records, and returns [ErrInconclusive].
	From, To time.Time
	// MaxLatency is how long a request can take to show in a statement. Raise it if the provider books in batches, or
	// recent payments are reported as missing.
	//
	// The default is one hour.
	MaxLatency time.Duration

	// ScanRate is the most records to read in a second. Raise it if a database or a provisioned table has capacity to
	// spare.
	//
	// The default is 5,000, or more on on-demand DynamoDB.
	ScanRate float64
	// Progress, if set, is called before the scan, and after each page or error, on the goroutine that called Run.
	Progress func(ScanProgress)
}

// ScanProgress says how far a scan has come. The estimates are 0 if the table's size is unknown or was too low.
type ScanProgress struct {
	Scanned       int64         // records of all operations
	Total         int64         // an estimate
	TimeLeft      time.Duration // an estimate
	ReadUnitsLeft float64       // an estimate, on DynamoDB
	Err           error         // The scan goes on despite this error.
}

// A DiscrepancyKind says how a statement and the records differ.
type DiscrepancyKind string

// The kinds of discrepancy, the most serious first.
const (
	// Duplicate: The step was booked more than once, or under another id than its record has.
	Duplicate  DiscrepancyKind = "duplicate"
	Unexpected DiscrepancyKind = "unexpected" // The step was booked, but its record says that it had no side effect.
	Returned   DiscrepancyKind = "returned"   // The statement shows the step's payment as declined or returned.
	Missing    DiscrepancyKind = "missing"    // The record says that the step took effect, but no line has it.
	NoRecord   DiscrepancyKind = "no_record"  // No record has the line's key or id.
	// Unreadable: The record is corrupt or newer, so it was not compared. Key may be zero.
	Unreadable DiscrepancyKind = "unreadable"
)

// A Discrepancy is one step, or one line, that an operator must look at.
type Discrepancy struct {
	Kind  DiscrepancyKind
	Key   dedupe.Key // zero for NoRecord
	Step  string
	Lines []StatementLine // one for each booking; for Returned, the declines and returns

	// RecordedID is the id that the step has returned. Show it only to an operator who may see the operation's result.
	RecordedID string
}

// A Comparison is the result of [Run].
type Comparison struct {
	Discrepancies []Discrepancy // by kind, and then by key

	Matched int // steps that were booked once, as their records say
	// Unresolved are the steps that were booked once, and are still running or unknown. They have no Kind. Never allow
	// their retry: the statement shows that they have paid already.
	Unresolved []Discrepancy

	// OutOfScope counts the lines that belong to another operation or tenant. They are not compared.
	OutOfScope map[Scope]int
	// UnrelatedLines are the lines with neither a downstream key nor a known id, such as fees and payments by hand.
	// If their file has no references, or most of its payments lack their keys, such lines are discrepancies instead.
	UnrelatedLines []StatementLine
	// RepeatedLines counts the lines that have the id of an earlier line of their step. They count as the same booking.
	RepeatedLines int

	// Steps, From and To say where missing payments were looked for: in these steps, if they began and ended in this
	// period. No Steps means all steps. The period is shorter than the statement's, whose boundaries are uncertain. The
	// times are zero if nothing is left of it.
	Steps    []string
	From, To time.Time
	// Unchecked counts the steps that took effect and have no line, but are too recent to be called missing.
	// If nothing is left of the period, it counts the older ones too.
	Unchecked int

	Scanned  int // records of all operations
	InScope  int // records in the scope
	Imported int // those of InScope that an operator has imported. They lack steps, so lines of loops are NoRecord.
}

// Run checks a provider's statement against the records, and changes nothing. It matches each line to a step by its
// downstream key, or else by the provider's id. Get the statement first, so that no line is newer than its record.
//
// Statement and records agree only if there is no error and no discrepancy. If Run could check too little, it
// returns [ErrInconclusive] with the discrepancies that it has found, and the error says what to change. For example,
// the statement may lack a period, or a line's [LineStatus]. See docs/reconciliation.md.
//
// Run scans the whole store once. On DynamoDB that costs half a read unit for each 4 KiB. Once the scan has begun,
// it retries errors for ten minutes. Memory grows with the lines and the discrepancies, and a large table also needs
// space in [os.TempDir].
func Run(ctx context.Context, client *dedupe.Client, s Statement) (Comparison, error) {
	if err := s.validate(); err != nil {
		return Comparison{}, err
	}
	s.MaxLatency = cmp.Or(s.MaxLatency, defaultMaxLatency)
	eng := engine.FromClient(client)
	run := newStatementComparer(s, eng.Now(), eng.Rules().MaxClockSkew)
	defer run.close()
	opts := tablescan.Options{Rate: s.ScanRate}
	if s.Progress != nil {
		opts.Progress = func(p tablescan.Progress) { s.Progress(ScanProgress(p)) }
	}
	job := tablescan.NewOperatorScan(ctx, eng, opts)
	job.Query.OnUnreadable = run.reportUnreadableRecord
	job.Prepare = run.compareScanPage
	err := job.Run(ctx, func(page store.Page, _ tablescan.ResumePosition) error {
		run.result.Scanned += page.Scanned
		return nil
	})
	if err != nil {
		return Comparison{}, err // After half a scan, good lines would seem to have no record.
	}
	return run.finish(ctx)
}

func (s Statement) validate() error {
	switch {
	case s.Operation == "":
		return errors.New("compare: name the operation whose records to compare")
	case s.MaxLatency < 0:
		return errors.New("compare: MaxLatency must not be negative")
	case s.ScanRate < 0:
		return errors.New("compare: ScanRate must not be negative")
	case !s.To.IsZero() && !s.From.Before(s.To):
		return errors.New("compare: the period must begin before it ends")
	}
	return configcheck.CheckMissingTimeUnit("compare: MaxLatency", s.MaxLatency, time.Millisecond)
}
