package compare

import (
	"slices"

	"github.com/claimonce/claimonce/store"
)

// This file reports the payments that the statement shows but the records don't. Recording one cannot be undone and
// lets its handler continue, so each is checked for anything that an operator has to look at first.

// An unrecordedPayment is the only payment of a step that its record does not show as completed.
type unrecordedPayment struct {
	step        *stepWithStatementLines
	line        int32
	unexpected  bool // The record shows the step as unpaid, rather than as unknown.
	hasFailure  bool // The step also has a declined or returned line.
	amountIsOff bool // The amount is wrong or could not be checked.
}

// compareOnlyPayment compares a step with its only payment. The lines are all of the step's lines.
func (c *statementComparer) compareOnlyPayment(s *stepWithStatementLines, lines []int32, summary stepPaymentSummary) {
	paid := summary.paid[0]
	line := lines[slices.IndexFunc(lines, func(i int32) bool { return c.Lines[i] == paid })]
	flags := &c.index.flags[line]
	flags.paysSeveralSteps, flags.paysStep = flags.paysStep, true
	amountIsRight := c.checkAmount(s, lines, paid)
	unexpected := s.expected == noEffect || c.index.containsLine(s.replacedKeyLines, paid)
	switch {
	case unexpected, s.expected == effectUnknown:
		c.unrecorded = append(c.unrecorded,
			unrecordedPayment{s, line, unexpected, len(summary.failed) > 0, !amountIsRight})
		return
	case s.providerID == "" || paid.ID == "":
	case paid.idEquals(s.providerID):
		c.idMatches++
		c.respellsIDs = c.respellsIDs || paid.ID != s.providerID
	default: // The IDs differ, so the recorded payment is presumably in an earlier or later statement.
		c.idMismatches.add(idMismatch{s.key, s.step, s.providerID, line})
		return
	}
	if amountIsRight {
		c.markMatched(s)
	}
}

// reportUnrecordedPayments must be called after all other discrepancies of steps have been reported.
func (c *statementComparer) reportUnrecordedPayments() {
	findings := make(map[store.Key]int, len(c.unrecorded))
	for _, p := range c.unrecorded {
		findings[p.step.key]++
	}
	for _, d := range c.result.Discrepancies {
		if findings[d.Key] > 0 {
			findings[d.Key]++
		}
	}
	for _, p := range c.unrecorded {
		d := p.step.toDiscrepancy("", c.Lines[p.line:p.line+1:p.line+1])
		d.Detail = c.doubtAbout(p, findings[d.Key])
		if p.unexpected {
			d.Kind = Unexpected
			c.result.Discrepancies = append(c.result.Discrepancies, d)
		} else {
			c.result.Unresolved = append(c.result.Unresolved, d)
		}
	}
}

// doubtAbout returns the reason why the statement is not enough to record the payment, or "" if it is.
func (c *statementComparer) doubtAbout(p unrecordedPayment, findingsOfOperation int) string {
	line, flags := c.Lines[p.line], c.index.flags[p.line]
	id := searchTokenOfID(line.ID)
	switch {
	case p.hasFailure:
		return "the step also has a declined or returned line"
	case p.amountIsOff: // The line may be something else with the same reference, such as a fee.
		return "the line's amount was not confirmed"
	case findingsOfOperation > 1: // A resumed handler would repeat a later step that is paid but not recorded.
		return "the operation has another finding"
	case !flags.hasKey || !slices.Contains(directlyMatchedLines(p.step.lines), p.line):
		return "the line's reference is not the step's downstream key"
	case !line.hasProviderID():
		return "the line has no provider id"
	case flags.paysSeveralSteps || c.index.batchOf(id) != nil || c.index.isSharedByKeys(id):
		return "the line or its id also belongs to another step"
	case c.respellsIDs:
		return "the statement spells ids differently from the records"
	}
	return ""
}
