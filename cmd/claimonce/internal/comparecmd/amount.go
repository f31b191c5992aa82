package comparecmd

import (
	"errors"
	"regexp"
	"strconv"
	"strings"

	"golang.org/x/text/unicode/norm"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/internal/sentinel"
)

// unitPattern matches the end of a name in --amount. Any other slash is part of the name, as in "Debit/Credit".
var unitPattern = regexp.MustCompile(`/(\d+|[.,])$`)

// parseAmountFlag parses --amount, which has the form COLUMN[/UNIT]=LABEL[/UNIT]. A unit is a divisor or a decimal
// mark.
func (c *compareCmd) parseAmountFlag() error {
	column, label, _ := strings.Cut(c.amount, "=")
	left, err := parseAmountSide(norm.NFC.String(column))
	if err != nil {
		return err
	}
	right, err := parseAmountSide(label)
	check := &c.statement.Amount
	c.columns.Amount, check.ColumnDivisor, check.ColumnMark = left.name, left.divisor, left.mark
	check.Label, check.LabelDivisor, check.LabelMark = right.name, right.divisor, right.mark
	return err
}

// An amountSide is the column or the label of --amount.
type amountSide struct {
	name    string
	divisor int64
	mark    byte
}

func parseAmountSide(text string) (side amountSide, err error) {
	suffix := unitPattern.FindString(text)
	side.name = strings.TrimSuffix(text, suffix)
	switch unit := strings.TrimPrefix(suffix, "/"); unit {
	case "":
	case ".", ",":
		side.mark = unit[0]
	default:
		if side.divisor, err = strconv.ParseInt(unit, 10, 64); err != nil || strings.TrimRight(unit, "0") != "1" {
			return side, exit.Usagef("the divisor in --amount must be a power of ten, such as 100, but is %s", unit)
		}
	}
	if strings.TrimSpace(side.name) == "" {
		return side, exit.Usagef("--amount needs a column and a label, as in Amount=amount or Amount=cents/100")
	}
	return side, nil
}

// amountHints names the flags that help with the amounts that an inconclusive comparison could not check.
func (c *compareCmd) amountHints(err error) (hints []string) {
	if errors.Is(err, sentinel.ErrAmbiguousAmount) {
		hints = append(hints, "In --amount, add the decimal mark to the column or label whose value is ambiguous:\n"+
			"NAME/. reads 4.200 as 4.2 and 4,200 as 4200, and NAME/, does the opposite.")
	}
	if errors.Is(err, sentinel.ErrNoAmount) {
		hints = append(hints, "Check the label's name in --amount. "+
			"If those records have no amount, check their payments by hand, and add --without-amount.")
	}
	return hints
}
