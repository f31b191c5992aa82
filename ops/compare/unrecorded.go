package compare

import (
	"cmp"
	"slices"

	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/store"
)

// This file reports the payments that the statement shows but the records don't. Recording one cannot be undone and
// lets its handler continue, so each is checked for anything that an operator has to look at first.

// An unrecordedPayment is the only payment of a step that its record does not show as completed.
type unrecordedPayment struct {
	step       *stepWithStatementLines
	line       int32
	unexpected bool   // The record shows the step as unpaid, rather than as unknown.
	doubt      string // why the step's own lines don't prove the payment
}

// compareOnlyPayment compares a step with its only payment. The lines are all of the step's lines.
func (c *statementComparer) compareOnlyPayment(s *stepWithStatementLines, lines []int32, summary stepPaymentSummary) {
	paid := summary.paid[0]
	first := slices.IndexFunc(lines, func(i int32) bool { return c.Lines[i] == paid })
	final := slices.IndexFunc(lines, func(i int32) bool { return c.Lines[i].metadata().isFinal })
	line := lines[max(first, final)] // An operator has to confirm the final stage of the payment, if there is one.
	flags := &c.index.flags[line]
	flags.paysSeveralSteps, flags.paysStep = flags.paysStep, true
	amount := c.checkAmount(s, lines, paid)
	unexpected := s.Expected == noEffect || slices.Contains(s.replacedKeyLines, lines[first])
	switch {
	case unexpected, s.Expected == effectUnknown:
		if unexpected {
			c.unexpectedCount++
		}
		c.unrecorded = append(c.unrecorded, unrecordedPayment{s, line, unexpected, c.doubtAboutLines(lines, amount)})
		return
	case s.ProviderID == "" || paid.ID == "":
	case paid.idEquals(s.ProviderID):
		c.idMatches++
		c.respellsIDs = c.respellsIDs || paid.ID != s.ProviderID
	default: // The IDs differ, so the recorded payment is presumably in an earlier or later statement.
		c.idMismatches.add(idMismatch{s.Key, s.Step, s.ProviderID, line})
		return
	}
	if amount != amountIsOff {
		c.markMatched(s)
	}
}

// doubtAboutLines returns the reason why a step's lines don't prove its payment, or "" if they do. Only the caller
// knows which values are final, and an operation would complete unpaid if its recorded payment failed later.
func (c *statementComparer) doubtAboutLines(lines []int32, amount amountVerdict) string {
	anyLine := func(has func(StatementLine) bool) bool {
		return slices.ContainsFunc(lines, func(i int32) bool { return has(c.Lines[i]) })
	}
	switch {
	case anyLine(func(l StatementLine) bool { return l.Status != LinePaid }):
		return "the step also has a declined or returned line"
	case !anyLine(func(l StatementLine) bool { return l.metadata().isFinal }):
		return "the payment is not shown as final, so it may still fail"
	case anyLine(func(l StatementLine) bool { return l.metadata().hasWildcard }):
		return `"*" hides a value of the line that may show a failure, so list each value`
	case amount == amountIsOff, amount == amountIsAbsent && !c.Amount.Optional: // It may be a fee with the same key.
		return "the line's amount was not confirmed"
	}
	return ""
}

// reportUnrecordedPayments must be called after all other discrepancies of steps have been reported.
func (c *statementComparer) reportUnrecordedPayments() {
	// Every step in an outage can be unrecorded, so sort them instead of counting their keys in a map.
	slices.SortFunc(c.unrecorded, func(a, b unrecordedPayment) int {
		return cmp.Or(cmp.Compare(a.step.Key.Tenant, b.step.Key.Tenant), cmp.Compare(a.step.Key.ID, b.step.Key.ID))
	})
	hasKey := func(i int, key store.Key) bool {
		return i >= 0 && i < len(c.unrecorded) && c.unrecorded[i].step.Key == key
	}
	hasDiscrepancy := map[store.Key]bool{}
	for _, d := range c.result.Discrepancies {
		hasDiscrepancy[d.Key] = true
	}
	// Allocate once, because growing a long slice briefly takes twice its size.
	c.result.Discrepancies = slices.Grow(c.result.Discrepancies, c.unexpectedCount)
	c.result.Unresolved = slices.Grow(c.result.Unresolved, len(c.unrecorded)-c.unexpectedCount)
	for i, p := range c.unrecorded {
		d := p.step.toDiscrepancy("", c.Lines[p.line:p.line+1:p.line+1])
		d.Detail = c.doubtAbout(p, hasDiscrepancy[d.Key] || hasKey(i-1, d.Key) || hasKey(i+1, d.Key))
		if p.unexpected {
			d.Kind = Unexpected
			c.result.Discrepancies = append(c.result.Discrepancies, d)
		} else {
			c.result.Unresolved = append(c.result.Unresolved, d)
		}
	}
}

// doubtAbout returns the reason why the statement is not enough to record the payment, or "" if it is.
func (c *statementComparer) doubtAbout(p unrecordedPayment, hasOtherFinding bool) string {
	line, flags := c.Lines[p.line], c.index.flags[p.line]
	id := searchTokenOfID(line.ID)
	switch {
	case len(c.Steps) > 0 && !includesStep(c.Steps, p.step.Step):
		return "the step is not one of those to compare"
	case p.doubt != "":
		return p.doubt
	case hasOtherFinding: // A resumed handler would repeat a later step that is paid but not recorded.
		return "the operation has another finding"
	case !flags.hasKey || !slices.Contains(directlyMatchedLines(p.step.lines), p.line):
		return "the line's reference is not the step's downstream key"
	case !line.hasProviderID():
		return "the line has no provider id"
	case flags.paysSeveralSteps || c.index.batchOf(id) != nil || c.index.isSharedByKeys(id):
		return "the line or its id also belongs to another step"
	case c.respellsIDs:
		return "the statement spells ids differently from the records"
	case c.idMatches == 0 && c.idMismatches.count > 0:
		return "the id column contradicts the record of a completed step, so check which column holds the ids"
	case c.idMatches == 0 && !c.IDsVerified:
		return sentinel.UnconfirmedIDs
	}
	return ""
}
