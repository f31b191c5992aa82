package compare

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/store"
)

// An AmountCheck compares the amount of each payment with a label of its record, ignoring signs. The lines must come
// from [ReadStatement], with StatementColumns.Amount set.
//
// Erased and imported records have no labels, so their payments are counted in Comparison.UncheckedAmounts. Any other
// amount that cannot be checked makes the comparison inconclusive.
type AmountCheck struct {
	Label string // the label's name; if it is empty, no amounts are checked
	// Optional accepts any payment whose record has no amount, or which is an item of a loop, even as proof.
	Optional bool

	// LabelDivisor and ColumnDivisor say that the label or the column holds a whole number of minor units, and how many
	// of those make a major unit: 100 for cents. Zero means a decimal number. One divisor cannot convert currencies
	// with different numbers of decimals, so those make the comparison inconclusive.
	LabelDivisor, ColumnDivisor int64
	// LabelMark and ColumnMark are the decimal marks, '.' or ','. Set them only if every amount looks like 4.200.
	LabelMark, ColumnMark byte
}

type amountVerdict uint8

const (
	amountIsRight  amountVerdict = iota
	amountIsAbsent               // There is no amount to compare, which is not an error.
	amountIsOff                  // The amount is wrong, or makes the comparison inconclusive.
)

// labelsWereRemoved stands for the label of an erased or imported record. No stored label contains NUL.
const labelsWereRemoved = "\x00"

// uncheckedAmounts collects the payments whose amounts could not be compared for one cause.
type uncheckedAmounts struct {
	lines   []int32
	example error // the complete problem of the first line
	first   int32
}

// An amountChecker holds the state of an [AmountCheck] during one comparison.
type amountChecker struct {
	AmountCheck

	lines       []StatementLine
	marksByFile map[string]decimalMarks
	unchecked   map[string]*uncheckedAmounts // by cause
	currencyErr error                        // set if the divisors cannot fit every payment
}

func newAmountChecker(check AmountCheck, lines []StatementLine) *amountChecker {
	a := &amountChecker{
		AmountCheck: check, lines: lines,
		marksByFile: map[string]decimalMarks{}, unchecked: map[string]*uncheckedAmounts{},
	}
	for _, line := range lines {
		switch meta := line.metadata(); {
		case check.Label == "":
		case meta.amount != "":
			a.marksByFile[line.File] |= readAmount(meta.amount).provenMark()
		default:
			a.marksByFile[line.File] |= meta.ignoredMark
		}
	}
	if max(check.LabelDivisor, 1) != max(check.ColumnDivisor, 1) {
		a.currencyErr = checkCurrencyDecimals(lines)
	}
	return a
}

func (a *amountChecker) labelOf(rec *store.Record) string {
	if a.Label != "" && len(rec.Labels) == 0 && (rec.Imported || rec.Terminal() && rules.IsErased(rec)) {
		return labelsWereRemoved
	}
	return rec.Labels[a.Label]
}

// checkAmount reports a [WrongAmount] if the step's payment differs from its label. A payment can have several lines,
// such as pending and settled, and each is checked.
func (c *statementComparer) checkAmount(s *stepWithStatementLines, lines []int32, paid StatementLine) amountVerdict {
	if c.Amount.Label == "" || len(c.Steps) > 0 && !includesStep(c.Steps, s.Step) {
		return amountIsAbsent
	}
	for _, i := range lines {
		line := c.Lines[i]
		if line.Status != LinePaid || line.hasProviderID() && !line.idEquals(paid.ID) {
			continue
		}
		switch equal, err := c.amounts.isEqual(s, line); {
		case errors.Is(err, sentinel.ErrNoAmount) && (c.Amount.Optional || s.AmountLabel == labelsWereRemoved):
			c.result.UncheckedAmounts++
			return amountIsAbsent
		case err != nil:
			c.amounts.addUnchecked(i, err)
			return amountIsOff
		case !equal:
			d := s.toDiscrepancy(WrongAmount, []StatementLine{line})
			d.Detail = fmt.Sprintf("the statement has %s, but the record has %s=%s",
				line.metadata().amount, c.Amount.Label, s.AmountLabel)
			c.result.Discrepancies = append(c.result.Discrepancies, d)
			return amountIsOff
		}
	}
	return amountIsRight
}

func (a *amountChecker) isEqual(s *stepWithStatementLines, line StatementLine) (bool, error) {
	booked, err := parseAmount(line.metadata().amount, a.ColumnDivisor, a.ColumnMark, a.marksByFile[line.File])
	switch {
	case err != nil:
		return false, fmt.Errorf("the statement's amount %w", err)
	case s.AmountLabel == "" || s.AmountLabel == labelsWereRemoved:
		return false, fmt.Errorf("the label %q is not in the record, so %w", a.Label, sentinel.ErrNoAmount)
	case strings.Contains(s.Step, rules.LoopItemSeparator):
		return false, fmt.Errorf("the payment is one item of a loop, so %w", sentinel.ErrNoAmount)
	case a.currencyErr != nil:
		return false, a.currencyErr
	}
	recorded, err := parseAmount(s.AmountLabel, a.LabelDivisor, a.LabelMark, 0)
	if err != nil {
		return false, fmt.Errorf("the label's value %w", err)
	}
	return booked.Cmp(recorded) == 0, nil
}

func (a *amountChecker) addUnchecked(line int32, err error) {
	cause := err
	for errors.Unwrap(cause) != nil {
		cause = errors.Unwrap(cause)
	}
	u := cmp.Or(a.unchecked[cause.Error()], &uncheckedAmounts{first: line, example: err})
	if line < u.first { // The example must not depend on the order of the scan.
		u.first, u.example = line, err
	}
	u.lines = append(u.lines, line)
	a.unchecked[cause.Error()] = u
}

func (a *amountChecker) describeProblems() (problems []string, causes []error) {
	for _, cause := range slices.Sorted(maps.Keys(a.unchecked)) {
		u := a.unchecked[cause]
		var locations []string
		for _, i := range slices.Compact(slices.Sorted(slices.Values(u.lines))) {
			locations = append(locations, a.lines[i].location())
		}
		problem := fmt.Sprintf("some amounts were not checked (%d in all), because %v", len(locations), u.example)
		problems = append(problems, describeProblemLocations(problem, locations)...)
		causes = append(causes, u.example)
	}
	return problems, causes
}
