package main

import (
	"regexp"
	"strconv"
	"strings"

	"golang.org/x/text/unicode/norm"
)

// divisorPattern matches the end of a name in --amount. Any other slash is part of the name, as in "Debit/Credit".
var divisorPattern = regexp.MustCompile(`/(\d+)$`)

// parseAmountFlag parses --amount, which has the form COLUMN[/DIVISOR]=LABEL[/DIVISOR].
func (c *compareCmd) parseAmountFlag() (err error) {
	check := &c.statement.Amount
	column, label, _ := strings.Cut(c.amount, "=")
	if c.columns.Amount, check.ColumnDivisor, err = cutDivisor(norm.NFC.String(column)); err != nil {
		return err
	}
	check.Label, check.LabelDivisor, err = cutDivisor(label)
	return err
}

func cutDivisor(text string) (name string, divisor int64, err error) {
	name = text
	if m := divisorPattern.FindStringSubmatch(text); m != nil {
		name = strings.TrimSuffix(text, m[0])
		if divisor, err = strconv.ParseInt(m[1], 10, 64); err != nil || strings.TrimRight(m[1], "0") != "1" {
			return "", 0, usageErrorf("the divisor in --amount must be a power of ten, such as 100, but is %s", m[1])
		}
	}
	if strings.TrimSpace(name) == "" {
		return "", 0, usageErrorf("--amount needs a column and a label, as in Amount=amount or Amount=cents/100")
	}
	return name, divisor, nil
}
