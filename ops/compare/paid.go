package compare

import (
	"fmt"
	"slices"

	"github.com/claimonce/claimonce/dedupe"
)

// This file helps after records were lost, for example in a restore from a backup. It works out from the providers'
// statements which operations were paid, so that an operator can import those as completed before a redelivery pays
// them again. That is possible because each step derives its idempotency key from the operation's key and its own name.
// A step is booked if a statement has a payment with that key.

// A RequestedOperation is an operation that a producer has asked for.
type RequestedOperation struct {
	Key   dedupe.Key
	Steps []string // every step of a successful run; a loop's steps by their whole names, as in "pay/line-7"

	// Compensations are the steps that run only after a decline, such as the release of a hold.
	Compensations []string
}

func (o RequestedOperation) allSteps() []string {
	return append(slices.Clip(o.Steps), o.Compensations...)
}

func (o RequestedOperation) isCompensation(step string) bool {
	return slices.Contains(o.Compensations, step)
}

// PaymentReport groups the requested operations by what the providers have booked.
type PaymentReport struct {
	Paid    []dedupe.Key       // Every step was booked, so these are safe to import.
	Partial []PartialOperation // An import would skip their other steps, and a new run would repeat the booked ones.
	Unpaid  []dedupe.Key       // No step was booked, or the statement is outdated. Ask the provider about these.

	// Compensated operations have a booked compensation. Their other steps must never run: a hold, say, is gone.
	Compensated []PartialOperation

	// Discrepancies are the steps that were booked twice, as [Duplicate], and the lines that belong to no operation, as
	// [NoRecord]. Explain each NoRecord before you trust Unpaid: the operation may lack a step, or have a misspelled
	// key. An operation with a [Returned] step is in none of the lists above.
	Discrepancies  []Discrepancy
	UnrelatedLines []StatementLine // lines without a step's key, such as payments by hand; see [Comparison]
}

// A PartialOperation has some of its steps in the statements. BookedSteps is empty if a step's key is only mentioned,
// for example in a fee. That proves no payment, but makes it unsafe to call the operation unpaid.
type PartialOperation struct {
	Key                        dedupe.Key
	BookedSteps, UnbookedSteps []string
}

// FindPaid says which operations the lines have paid, after their records were lost. It derives the steps' keys from
// ops alone, and reads no store. Give it each key once, and the lines of all providers.
// It returns only [ErrInconclusive] if a line that may concern an operation has no [LineStatus].
func FindPaid(ops []RequestedOperation, lines []StatementLine) (PaymentReport, error) {
	booked := make([][][]lineKeyMatch, len(ops)) // the lines of each step of each operation
	for i, op := range ops {
		if slices.ContainsFunc(op.Steps, op.isCompensation) {
			return PaymentReport{}, fmt.Errorf("compare: the operation %v has a step that is a compensation too",
				op.Key)
		}
		// With no step to find, the operation would be reported as paid.
		if len(op.Steps) == 0 {
			return PaymentReport{}, fmt.Errorf("compare: the operation %v has no steps; name them all", op.Key)
		}
		booked[i] = make([][]lineKeyMatch, len(op.allSteps()))
	}
	idx := newStatementIndex(lines)
	// A step's key also depends on counters that some retries raise, and those were lost with the record. So try the
	// likeliest values first, and others only while a line with a key is unmatched.
	for _, search := range keySearchRanges() {
		if idx.unmatchedKeyLines == 0 {
			break
		}
		for i, op := range ops {
			for j, step := range op.allSteps() {
				booked[i][j] = append(booked[i][j], idx.matchKeys(op.Key, step, keyEpochAndGeneration{}, search)...)
			}
		}
	}
	var p PaymentReport
	for i, op := range ops {
		p.classifyOperation(op, booked[i], idx)
	}
	// A line without a key is unrelated only if its statement file shows keys at all. Otherwise it may be our payment.
	withKeys := idx.filesWithKeys()
	unexplained, foreign := idx.unmatchedLines(func(l StatementLine) bool { return withKeys[l.File] })
	p.Discrepancies = append(p.Discrepancies, unexplained...)
	p.UnrelatedLines = foreign
	if gaps, unclassified := idx.unclearLineProblems(); len(gaps) > 0 {
		return PaymentReport{}, &inconclusiveError{gaps, unclassified}
	}
	return p, nil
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
		// Without a record, nothing shows that the step was retried. So a declined line beside a payment cannot be
		// dismissed as an earlier try with the same key: it may have reversed that payment.
		o := idx.summarizePayments(slices.Concat(lines, idx.linesReferencingPayments(lines)), false)
		if len(o.paid) > 1 {
			p.Discrepancies = append(p.Discrepancies,
				Discrepancy{Kind: Duplicate, Key: op.Key, Step: step, Lines: o.paid})
		}
		if o.returned {
			returned = true
			d := Discrepancy{Kind: Returned, Key: op.Key, Step: step, Lines: o.failed}
			p.Discrepancies = append(p.Discrepancies, d)
		}
		if len(o.paid) > 0 {
			partial.BookedSteps = append(partial.BookedSteps, step)
		} else if !op.isCompensation(step) {
			partial.UnbookedSteps = append(partial.UnbookedSteps, step)
		}
	}
	switch {
	case returned: // Only the provider knows whether any money has stayed.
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
