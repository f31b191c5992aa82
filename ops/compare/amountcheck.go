package compare

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/internal/rules"
)

// An AmountCheck compares the amount of each payment with a label of its record. Signs and currencies are ignored. The
// lines must come from [ReadStatement], with StatementColumns.Amount set.
//
// A payment whose amount cannot be checked, for example because its labels were erased, makes the comparison
// inconclusive.
type AmountCheck struct {
	Label string // the label's name; if it is empty, no amounts are checked

	// LabelDivisor and ColumnDivisor say that the label or the column holds a whole number of minor units, and how many
	// of those make a major unit: 100 for cents. Zero means a decimal number, with either a point or a comma.
	LabelDivisor, ColumnDivisor int64
}

// uncheckedAmounts collects the payments whose amounts could not be compared for one cause.
type uncheckedAmounts struct {
	lines   []int32
	example string // the complete problem of the first line
	first   int32
}

// An amountChecker holds the state of an [AmountCheck] during one comparison.
type amountChecker struct {
	AmountCheck

	lines       []StatementLine
	marksByFile map[string]decimalMarks
	unchecked   map[string]*uncheckedAmounts // by cause
}

func newAmountChecker(check AmountCheck, lines []StatementLine) *amountChecker {
	a := &amountChecker{
		AmountCheck: check, lines: lines,
		marksByFile: map[string]decimalMarks{}, unchecked: map[string]*uncheckedAmounts{},
	}
	for _, line := range lines {
		if amount := line.metadata().amount; check.Label != "" && amount != "" {
			a.marksByFile[line.File] |= readAmount(amount).provenMark()
		}
	}
	return a
}

// checkAmount reports a [WrongAmount] if the step's payment differs from its label. It returns true if the amount is
// right or is not to be checked. A payment can have several lines, such as pending and settled, and each is checked.
func (c *statementComparer) checkAmount(s *stepWithStatementLines, lines []int32, paid StatementLine) bool {
	if c.Amount.Label == "" || len(c.Steps) > 0 && !includesStep(c.Steps, s.step) {
		return true
	}
	for _, i := range lines {
		line := c.Lines[i]
		if line.Status != LinePaid || line.hasProviderID() && !line.idEquals(paid.ID) {
			continue
		}
		switch equal, err := c.amounts.isEqual(s, line); {
		case err != nil:
			c.amounts.addUnchecked(i, err)
			return false
		case !equal:
			d := s.toDiscrepancy(WrongAmount, []StatementLine{line})
			d.Detail = fmt.Sprintf("the statement has %s, but the record has %s=%s",
				line.metadata().amount, c.Amount.Label, s.amountLabel)
			c.result.Discrepancies = append(c.result.Discrepancies, d)
			return false
		}
	}
	return true
}

var (
	errNoAmountLabel = errors.New("is not in the record, which may have been erased or imported, " +
		"or had labels that were too long; check the label's name, or check these amounts by hand")
	errAmountOfLoop = errors.New("describes the whole operation, but the payment is one item of a loop")
)

func (a *amountChecker) isEqual(s *stepWithStatementLines, line StatementLine) (bool, error) {
	switch {
	case s.amountLabel == "":
		return false, fmt.Errorf("the label %q %w", a.Label, errNoAmountLabel)
	case strings.Contains(s.step, rules.LoopItemSeparator):
		return false, fmt.Errorf("the label %q %w", a.Label, errAmountOfLoop)
	}
	recorded, err := parseAmount(s.amountLabel, a.LabelDivisor, 0)
	if err != nil {
		return false, fmt.Errorf("the label's value %w", err)
	}
	booked, err := parseAmount(line.metadata().amount, a.ColumnDivisor, a.marksByFile[line.File])
	if err != nil {
		return false, fmt.Errorf("the statement's amount %w", err)
	}
	return booked.Cmp(recorded) == 0, nil
}

func (a *amountChecker) addUnchecked(line int32, err error) {
	cause := err
	for errors.Unwrap(cause) != nil {
		cause = errors.Unwrap(cause)
	}
	u := cmp.Or(a.unchecked[cause.Error()], &uncheckedAmounts{first: line, example: err.Error()})
	if line < u.first { // The example must not depend on the order of the scan.
		u.first, u.example = line, err.Error()
	}
	u.lines = append(u.lines, line)
	a.unchecked[cause.Error()] = u
}

func (a *amountChecker) describeProblems() (problems []string) {
	for _, cause := range slices.Sorted(maps.Keys(a.unchecked)) {
		u := a.unchecked[cause]
		var locations []string
		for _, i := range slices.Compact(slices.Sorted(slices.Values(u.lines))) {
			locations = append(locations, a.lines[i].location())
		}
		problem := fmt.Sprintf("some amounts were not checked (%d in all), because %s", len(locations), u.example)
		problems = append(problems, describeProblemLocations(problem, locations)...)
	}
	return problems
}
