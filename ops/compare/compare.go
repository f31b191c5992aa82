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
	"github.com/claimonce/claimonce/internal/std/configcheck"
	"github.com/claimonce/claimonce/internal/tablescan"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// defaultMaxLatency suits a provider that posts each payment as soon as it responds to the request.
const defaultMaxLatency = time.Hour

// ErrInconclusive means that a comparison could not check everything that it was asked to. The error message explains
// what to change.
var ErrInconclusive = errors.New("compare: the comparison is inconclusive")

// An inconclusiveError lists what a comparison could not check. It matches [ErrInconclusive].
type inconclusiveError struct {
	problems []string
	causes   []error // the problems for which the CLI can suggest a flag
}

func (e *inconclusiveError) Error() string {
	return fmt.Sprintf("%v:\n  - %s", ErrInconclusive, strings.Join(e.problems, "\n  - "))
}

func (e *inconclusiveError) Unwrap() []error { return append([]error{ErrInconclusive}, e.causes...) }

// A Scope selects records. An empty field matches everything.
type Scope struct{ Tenant, Operation string }

func (s Scope) contains(k dedupe.Key) bool { return triage.Scope(s).Contains(k) }

// A Statement lists the payments that providers have made. It is the input to [Run].
type Statement struct {
	Scope // Operation is required. An empty Tenant selects all tenants.

	Lines []StatementLine // lines from one or more exports, which may overlap; see [ReadStatement]

	// Steps lists the steps that call the statement's providers. Only these steps can be reported as missing. Set it if
	// the handler also has other steps. "pay" covers every loop iteration "pay/<id>".
	//
	// The default is the steps that appear in the statement, or all steps if none appears.
	Steps []string
	// From (inclusive) and To (exclusive) bound the period for which Lines is complete. Only steps in that period can
	// be reported as missing. If either is zero, Run estimates the period from the matched records and returns
	// [ErrInconclusive].
	From, To time.Time
	// MaxLatency is how long a request can take to appear in a statement. Raise it if the provider posts payments in
	// batches; otherwise recent payments will be reported as missing.
	//
	// The default is one hour.
	MaxLatency time.Duration
	// Amount checks the amounts that the steps in Steps have paid. By default, amounts are not checked.
	Amount AmountCheck
	// IDsVerified states that the lines' IDs are those that the steps return. Otherwise a payment can be recorded only
	// if the line of a completed step confirms that. See [Discrepancy].Detail.
	IDsVerified bool

	// ScanRate is the maximum number of records to read per second. Raise it if your database or provisioned table has
	// capacity to spare.
	//
	// The default is 5,000, or higher for an on-demand DynamoDB table.
	ScanRate float64
	// Progress, if set, is called before the scan, and after each page or error, on the goroutine that called Run.
	Progress func(ScanProgress)
}

// ScanProgress describes the progress of a scan. The estimates are 0 if the table's size is unknown or turns out to
// have been underestimated.
type ScanProgress struct {
	Scanned       int64         // records scanned so far, across all operations
	Total         int64         // estimated number of records in the table
	TimeLeft      time.Duration // estimated time remaining
	ReadUnitsLeft float64       // estimated read units still needed; DynamoDB only
	Err           error         // a nonfatal error; the scan continues
}

// A DiscrepancyKind describes how a statement and the records differ.
type DiscrepancyKind string

// The kinds of discrepancy, from most to least serious.
const (
	// Duplicate means that the step was paid more than once, or under a different ID than the one in its record.
	Duplicate  DiscrepancyKind = "duplicate"
	Unexpected DiscrepancyKind = "unexpected" // The step was paid, but its record shows no side effect.
	Returned   DiscrepancyKind = "returned"   // The statement shows the step's payment as declined or returned.
	// WrongAmount means that the step's payment differs from its record's label. See [AmountCheck].
	WrongAmount DiscrepancyKind = "wrong_amount"
	Missing     DiscrepancyKind = "missing"   // The step is recorded as completed but matches no line.
	NoRecord    DiscrepancyKind = "no_record" // No record matches the line, which may be a manual payment.
	// Unreadable means that the record was not compared because it is corrupt or has a newer schema. Key may be zero.
	Unreadable DiscrepancyKind = "unreadable"
)

// A Discrepancy is a step or statement line that an operator must investigate.
type Discrepancy struct {
	Kind  DiscrepancyKind
	Key   dedupe.Key // zero for NoRecord
	Step  string
	Lines []StatementLine // one line per payment, or the declined and returned lines if Kind is Returned

	// RecordedID is the ID that the step returned. Show it only to operators who may see the operation's result.
	RecordedID string
	// Detail gives both amounts of a WrongAmount. For a step that is Unexpected or unresolved, it says why the
	// statement alone is not enough to record the payment. It is empty only if the line is final, and its amount and ID
	// column have been confirmed.
	Detail string
}

// A Comparison is the result of [Run].
type Comparison struct {
	Discrepancies []Discrepancy // sorted by kind, then by key

	Matched int // number of steps that were paid exactly once, in agreement with their records
	// Unresolved lists the steps that were paid once but are still recorded as running or unknown. Their Kind is empty.
	// Never allow them to be retried: the statement shows that the payment was already made.
	Unresolved []Discrepancy

	// OutOfScope counts the lines that belong to another operation or tenant. They are not compared.
	OutOfScope map[Scope]int
	// UnrelatedLines are the lines that have no downstream key and match no step, but need no record: returns, such as
	// incoming money, and ignored lines whose status would otherwise have to be checked.
	UnrelatedLines []StatementLine
	// RepeatedLines counts the lines that repeat the ID of an earlier line for the same step. Such lines are treated as
	// the same payment.
	RepeatedLines int

	// Steps, From and To describe what was checked for missing payments: the listed steps (all steps if Steps is empty)
	// that began and ended between From and To. This period is narrower than the statement's, because a payment near a
	// boundary may be in an adjacent statement. Both times are zero if the narrowed period is empty.
	Steps    []string
	From, To time.Time
	// Unchecked counts the steps that took effect and have no statement line but are too recent to be reported as
	// missing. If From and To are zero, no period was checked, so the count includes older steps too.
	Unchecked int
	// UncheckedAmounts counts the payments whose records have no amount to compare. See [AmountCheck].
	UncheckedAmounts int
	// RetainedFrom is set if the period begins so early that some of its records may have expired. It is the earliest
	// start that would avoid this. Lines without a record then make the comparison inconclusive instead of being
	// reported as NoRecord.
	RetainedFrom time.Time

	Scanned int // records scanned, across all operations
	InScope int // records in the scope
	// Imported counts the imported records in the scope. These records don't list their steps, so any payments that
	// they made in a loop ("pay/<id>") are reported as NoRecord.
	Imported int
}

// Run checks a provider's statement against the records without modifying them. It matches each line to a step by its
// downstream key or, failing that, by the provider's ID. Export the statement before calling Run, so that no line is
// newer than its record.
//
// The statement agrees with the records only if Run returns no error and no discrepancies. If the check was incomplete,
// for example because the statement has no period or a line has no [LineStatus], Run returns the discrepancies that it
// did find and an [ErrInconclusive] error that explains what to change. See docs/reconciliation.md.
//
// Run scans the whole store once. On DynamoDB that costs half a read unit for each 4 KiB. Once the scan has begun, it
// retries errors for ten minutes. Memory use grows with the number of lines and discrepancies, and a large table also
// needs space in [os.TempDir].
func Run(ctx context.Context, client *dedupe.Client, s Statement) (Comparison, error) {
	if err := s.validate(); err != nil {
		return Comparison{}, err
	}
	s.MaxLatency = cmp.Or(s.MaxLatency, defaultMaxLatency)
	s.Lines = checkSignsAcrossStatements(s.Lines)
	eng := engine.FromClient(client)
	comparer := newStatementComparer(s, eng.Now(), eng.Rules().MaxClockSkew)
	defer comparer.close()
	opts := tablescan.Options{Rate: s.ScanRate}
	if s.Progress != nil {
		opts.Progress = func(p tablescan.Progress) { s.Progress(ScanProgress(p)) }
	}
	scan := tablescan.NewOperatorScan(ctx, eng, opts)
	scan.Query.OnUnreadable = comparer.reportUnreadableRecord
	scan.Prepare = comparer.compareScanPage
	err := scan.Run(ctx, func(page store.Page, _ tablescan.ResumePosition) error {
		comparer.result.Scanned += page.Scanned
		return nil
	})
	if err != nil {
		return Comparison{}, err // A partial result would report valid lines as having no record.
	}
	return comparer.finish(ctx)
}

func (s Statement) validate() error {
	switch {
	case s.Operation == "":
		return errors.New("compare: specify which operation to compare")
	case s.MaxLatency < 0:
		return errors.New("compare: MaxLatency must not be negative")
	case s.Amount.LabelDivisor < 0 || s.Amount.ColumnDivisor < 0:
		return errors.New("compare: an amount's divisor must not be negative")
	case s.ScanRate < 0:
		return errors.New("compare: ScanRate must not be negative")
	case !s.To.IsZero() && !s.From.Before(s.To):
		return errors.New("compare: the period must begin before it ends")
	}
	return configcheck.CheckMissingTimeUnit("compare: MaxLatency", s.MaxLatency, time.Millisecond)
}
