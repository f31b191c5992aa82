package compare

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/claimonce/claimonce/internal/sentinel"
)

// This file reads the value of an amount. It uses exact fractions, and never guesses what a separator means.

// maxAmountBytes keeps a malformed cell from becoming a huge number.
const maxAmountBytes = 64

// groupedNumberPattern matches a number with underscores between its groups of digits. India has groups of two.
var groupedNumberPattern = regexp.MustCompile(`^(\d*|[1-9]\d{0,2}(_\d{2,3})*_\d{3})(\.\d+)?$`)

var (
	noDecimalsPattern = regexp.MustCompile(
		`bif|clp|djf|gnf|isk|jpy|kmf|krw|pyg|rwf|ugx|vnd|vuv|xaf|xof|xpf|[¥￥円₩원₫]`)
	threeDecimalsPattern = regexp.MustCompile(`bhd|iqd|jod|kwd|lyd|omr|tnd`)

	errNotAnAmount    = errors.New("is not a number")
	errFractionOfUnit = errors.New("has decimals, although its divisor says that it is in minor units")
)

// decimalMarks is a set of the characters that may separate the decimals of an amount.
type decimalMarks uint8

const (
	decimalPoint decimalMarks = 1 << iota
	decimalComma
)

// amountReadings holds what an amount means with each decimal mark, in the form 1002.50. A reading is empty if the
// amount is malformed with that mark.
type amountReadings struct{ point, comma string }

// readAmount ignores the amount's sign and currency.
func readAmount(text string) amountReadings {
	text = foldValue(text)
	start, end := strings.IndexAny(text, decimalDigits), strings.LastIndexAny(text, decimalDigits)+1
	if start < 0 || len(text) > maxAmountBytes {
		return amountReadings{}
	}
	// The point belongs to the number in ".50", but to the currency in "Rs.50".
	if before := strings.TrimRight(text[:start], ".,"); len(before) < start {
		if last, _ := utf8.DecodeLastRuneInString(before); !unicode.IsLetter(last) {
			start = len(before)
		}
	}
	number := strings.Map(func(r rune) rune {
		if unicode.IsSpace(r) || r == '\'' || r == '’' {
			return '_'
		}
		return r
	}, text[start:end])
	return amountReadings{point: readNumber(number, ".", ","), comma: readNumber(number, ",", ".")}
}

func readNumber(number, decimalMark, groupMark string) string {
	if strings.Contains(number, "_") && strings.Contains(number, groupMark) {
		return "" // No format has two kinds of group separators.
	}
	number = strings.ReplaceAll(strings.ReplaceAll(number, groupMark, "_"), decimalMark, ".")
	if !groupedNumberPattern.MatchString(number) {
		return ""
	}
	return strings.ReplaceAll(number, "_", "")
}

// provenMark returns the decimal mark that the amount must have been written with, if only one fits.
func (r amountReadings) provenMark() decimalMarks {
	switch {
	case r.point != "" && r.comma == "":
		return decimalPoint
	case r.comma != "" && r.point == "":
		return decimalComma
	}
	return 0
}

// parseAmount returns the absolute value of an amount. See [AmountCheck] for the divisor and the mark. If the amount
// can be read in two ways, as 1,002 can, it is read with the decimal mark that all the neighboring amounts use.
func parseAmount(text string, divisor int64, mark byte, neighbors decimalMarks) (*big.Rat, error) {
	r := readAmount(text)
	switch mark {
	case '.':
		r.comma = ""
	case ',':
		r.point = ""
	}
	if r == (amountReadings{}) {
		return nil, fmt.Errorf("%.64q %w", text, errNotAnAmount)
	}
	number := r.point
	switch {
	case r.point == r.comma, r.comma == "":
	case r.point == "", neighbors == decimalComma:
		number = r.comma
	case neighbors == decimalPoint:
	case divisor == 0:
		return nil, fmt.Errorf("%q %w", text, sentinel.ErrAmbiguousAmount)
	case strings.Contains(r.point, "."):
		number = r.comma
	}
	if divisor > 0 && strings.Contains(number, ".") {
		return nil, fmt.Errorf("%q %w", text, errFractionOfUnit)
	}
	value, _ := new(big.Rat).SetString(number) // It matched groupedNumberPattern.
	return value.Quo(value, big.NewRat(max(divisor, 1), 1)), nil
}

// decimalsOf returns how many decimals the currency in a folded cell has under ISO 4217.
func decimalsOf(cell string) int {
	switch {
	case noDecimalsPattern.MatchString(cell):
		return 0
	case threeDecimalsPattern.MatchString(cell):
		return 3
	}
	return 2
}

// describeCurrencies returns a column=decimals line for the amount, and for each cell that is a currency's code. It
// goes by the cells because a column's name can be in any language.
func (s *statementReader) describeCurrencies(cells []string) string {
	if s.amountColumn == "" {
		return ""
	}
	var text []byte
	for i, cell := range cells {
		cell = trimSpreadsheetMarks(cell)
		if s.header[i] == s.amountColumn || len(cell) == 3 && isCurrency(foldValue(cell)) {
			text = fmt.Appendf(text, "%q=%d\n", s.header[i], decimalsOf(foldValue(cell)))
		}
	}
	return string(text)
}

// checkCurrencyDecimals returns an error if the payments have currencies with different numbers of decimals.
func checkCurrencyDecimals(lines []StatementLine) error {
	first := firstCells{}
	for _, line := range lines {
		if line.Status == LinePaid && !first.agreeWith(line.metadata().currencies) {
			return fmt.Errorf("one divisor cannot fit currencies with different numbers of decimals (see %s); "+
				"compare with a label in the statement's units", line.location())
		}
	}
	return nil
}
