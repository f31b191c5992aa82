package compare

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/claimonce/claimonce/dedupe"
)

// This file works out which operations were paid after their records have been lost, so that an operator can import
// them before a redelivery pays them again. A step is booked if a statement has a payment with its downstream key.

// A RequestedOperation is an operation that a producer has asked for.
type RequestedOperation struct {
	Key   dedupe.Key
	Steps []string // every step of a successful run; list loop iterations by full name, such as "pay/line-7"

	// Compensations are the steps that run only after a decline, such as the release of a hold.
	Compensations []string
}

func (o RequestedOperation) allSteps() []string {
	return append(slices.Clip(o.Steps), o.Compensations...)
}

func (o RequestedOperation) isCompensation(step string) bool {
	return slices.Contains(o.Compensations, step)
}

// PaymentReport groups the requested operations by which of their steps are booked, that is, shown as paid in the
// providers' statements.
type PaymentReport struct {
	Paid    []dedupe.Key       // Every step was booked, so these are safe to import.
	Partial []PartialOperation // Importing would skip the unbooked steps; rerunning would repeat the booked ones.
	Unpaid  []dedupe.Key       // No step was booked, or the statement is outdated. Ask the provider about these.

	// Compensated lists the operations for which a compensation was booked. Their other steps must never run because,
	// for example, the hold that they rely on has been released.
	Compensated []PartialOperation

	// Discrepancies lists the steps that were paid twice ([Duplicate]) and the lines that match no operation
	// ([NoRecord]). Account for every NoRecord line before you trust Unpaid, because a requested operation may be
	// missing a step or have a misspelled key. An operation with a [Returned] step appears in none of the lists above.
	Discrepancies  []Discrepancy
	UnrelatedLines []StatementLine // see [Comparison]
}

// A PartialOperation is an operation for which only some steps appear in the statements. BookedSteps is empty if the
// statements merely mention a step's key, for example in a fee. A mention does not prove payment, but it makes it
// unsafe to treat the operation as unpaid.
type PartialOperation struct {
	Key                        dedupe.Key
	BookedSteps, UnbookedSteps []string
}

// FindPaid uses statement lines to determine which operations were paid when their records have been lost. It derives
// the steps' keys from ops alone and does not read the store. Pass each key only once, and include the lines from all
// providers. If a line has no [LineStatus], FindPaid returns an empty report and [ErrInconclusive].
func FindPaid(ops []RequestedOperation, lines []StatementLine) (PaymentReport, error) {
	for _, op := range ops {
		if slices.ContainsFunc(op.Steps, op.isCompensation) {
			return PaymentReport{}, fmt.Errorf("compare: the operation %v lists a step in both Steps and Compensations",
				op.Key)
		}
		// An operation with no steps would always be reported as paid.
		if len(op.Steps) == 0 {
			return PaymentReport{}, fmt.Errorf("compare: the operation %v has no steps; list all of its steps", op.Key)
		}
	}
	idx := newStatementIndex(checkSignsAcrossStatements(lines))
	matches := idx.matchRequestedSteps(ops)
	var p PaymentReport
	for i, op := range ops {
		booked := make([][]lineKeyMatch, len(op.allSteps()))
		for ; len(matches) > 0 && int(matches[0].op) == i; matches = matches[1:] {
			booked[matches[0].step] = append(booked[matches[0].step], matches[0].lineKeyMatch)
		}
		p.classifyOperation(op, booked, idx)
	}
	unexplained, unrelated := idx.unmatchedLines()
	p.Discrepancies = append(p.Discrepancies, unexplained...)
	p.UnrelatedLines = unrelated
	if problems, causes := idx.unclearLineProblems(); len(problems) > 0 {
		return PaymentReport{}, &inconclusiveError{problems, causes}
	}
	return p, nil
}

// A requestedStepMatch is a line with the key of a requested operation's step. One list of these takes a quarter of the
// memory of a list for each step.
type requestedStepMatch struct {
	lineKeyMatch

	op, step int32 // indexes into the operations and their allSteps
}

// matchRequestedSteps returns the lines that contain the keys of ops, sorted by operation.
func (idx *statementIndex) matchRequestedSteps(ops []RequestedOperation) []requestedStepMatch {
	matches := make([]requestedStepMatch, 0, idx.unmatchedKeyLines)
	// A step's key also depends on counters that some retries increment. Those were lost with the record, so try the
	// most likely values first, and continue only while some line with a key is still unmatched.
	for _, search := range keySearchRanges() {
		if idx.unmatchedKeyLines == 0 {
			break
		}
		for i, op := range ops {
			for j, step := range op.allSteps() {
				for _, m := range idx.matchKeys(op.Key, step, keyEpochAndGeneration{}, search) {
					matches = append(matches, requestedStepMatch{m, int32(i), int32(j)})
				}
			}
		}
	}
	slices.SortFunc(matches, func(a, b requestedStepMatch) int { return cmp.Compare(a.op, b.op) })
	return matches
}

func (p *PaymentReport) classifyOperation(op RequestedOperation, booked [][]lineKeyMatch, idx *statementIndex) {
	partial := PartialOperation{Key: op.Key}
	steps := op.allSteps()
	returned, mentioned := false, false
	for j, step := range steps {
		if slices.Contains(steps[:j], step) {
			continue
		}
		lines := directlyMatchedLines(booked[j])
		mentioned = mentioned || len(lines) == 0 && len(booked[j]) > 0
		// Without a record there is no evidence that the step was retried, so a declined line with the same key as a
		// payment cannot be dismissed as an earlier attempt. It may be a reversal of that payment.
		summary := idx.summarizePayments(slices.Concat(lines, idx.linesReferencingPayments(lines)), false)
		if len(summary.paid) > 1 {
			p.Discrepancies = append(p.Discrepancies,
				Discrepancy{Kind: Duplicate, Key: op.Key, Step: step, Lines: summary.paid})
		}
		if summary.returned {
			returned = true
			d := Discrepancy{Kind: Returned, Key: op.Key, Step: step, Lines: summary.failed}
			p.Discrepancies = append(p.Discrepancies, d)
		}
		if len(summary.paid) > 0 {
			partial.BookedSteps = append(partial.BookedSteps, step)
		} else if !op.isCompensation(step) {
			partial.UnbookedSteps = append(partial.UnbookedSteps, step)
		}
	}
	switch {
	case returned: // Neither paid nor unpaid: only the provider knows whether the full amount was returned.
	case slices.ContainsFunc(partial.BookedSteps, op.isCompensation):
		p.Compensated = append(p.Compensated, partial)
	case len(partial.UnbookedSteps) == 0:
		p.Paid = append(p.Paid, op.Key)
	case len(partial.BookedSteps) == 0 && !mentioned:
		p.Unpaid = append(p.Unpaid, op.Key)
	default:
		p.Partial = append(p.Partial, partial)
	}
}
