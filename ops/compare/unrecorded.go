package compare

import (
	"cmp"
	"regexp"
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
	isPending   bool // No line shows the payment as final.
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
		isPending := !slices.ContainsFunc(lines, func(i int32) bool { return c.Lines[i].isFinalPayment() })
		c.unrecorded = append(c.unrecorded,
			unrecordedPayment{s, line, unexpected, len(summary.failed) > 0, !amountIsRight, isPending})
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

// pendingPattern matches the usual statuses of a payment that can still fail, in sharedLineMetadata.statusCells.
// It also matches a wildcard in such a column, which hides the status.
var pendingPattern = regexp.MustCompile(
	`(state|result)=\*|=([^\n]*[^a-z])?pend|=[^\n]*` +
		`(pdng|processing|progress|transit|submitted|queued|scheduled|initiated|requires|unclaimed|vorgemerkt|attente)`)

func (l StatementLine) isFinalPayment() bool {
	return l.Status == LinePaid && !pendingPattern.MatchString(l.metadata().statusCells)
}

// reportUnrecordedPayments must be called after all other discrepancies of steps have been reported.
func (c *statementComparer) reportUnrecordedPayments() {
	// Every step in an outage can be unrecorded, so sort them instead of counting their keys in a map.
	slices.SortFunc(c.unrecorded, func(a, b unrecordedPayment) int {
		return cmp.Or(cmp.Compare(a.step.key.Tenant, b.step.key.Tenant), cmp.Compare(a.step.key.ID, b.step.key.ID))
	})
	hasKey := func(i int, key store.Key) bool {
		return i >= 0 && i < len(c.unrecorded) && c.unrecorded[i].step.key == key
	}
	hasDiscrepancy := map[store.Key]bool{}
	for _, d := range c.result.Discrepancies {
		hasDiscrepancy[d.Key] = true
	}
	c.growResultForUnrecorded()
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

// growResultForUnrecorded allocates once, because growing a long slice briefly takes twice its size.
func (c *statementComparer) growResultForUnrecorded() {
	unexpected := 0
	for _, p := range c.unrecorded {
		if p.unexpected {
			unexpected++
		}
	}
	c.result.Discrepancies = slices.Grow(c.result.Discrepancies, unexpected)
	c.result.Unresolved = slices.Grow(c.result.Unresolved, len(c.unrecorded)-unexpected)
}

// doubtAbout returns the reason why the statement is not enough to record the payment, or "" if it is.
func (c *statementComparer) doubtAbout(p unrecordedPayment, hasOtherFinding bool) string {
	line, flags := c.Lines[p.line], c.index.flags[p.line]
	id := searchTokenOfID(line.ID)
	switch {
	case p.hasFailure:
		return "the step also has a declined or returned line"
	case p.isPending: // If it has failed since the download, the operation would complete unpaid.
		return "the payment may be only pending"
	case len(c.Steps) > 0 && !includesStep(c.Steps, p.step.step): // Its amount was not checked either.
		return "the step is not one of those to compare"
	case p.amountIsOff: // The line may be something else with the same reference, such as a fee.
		return "the line's amount was not confirmed"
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
	}
	return ""
}
