package compare

import (
	"errors"
	"fmt"
	"math/big"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"
)

// This file reads the value of an amount. It uses exact fractions, and never guesses what a separator means.

// maxAmountBytes keeps a malformed cell from becoming a huge number.
const maxAmountBytes = 64

// groupedNumberPattern matches a number with underscores between its groups of digits. India has groups of two.
var groupedNumberPattern = regexp.MustCompile(`^(\d*|[1-9]\d{0,2}(_\d{2,3})*_\d{3})(\.\d+)?$`)

var (
	errNotAnAmount     = errors.New("is not a number")
	errFractionOfUnit  = errors.New("has decimals, although its divisor says that it is in minor units")
	errAmbiguousAmount = errors.New("is ambiguous, because its separator could mark either thousands or decimals; " +
		"if the amounts are whole numbers, give them a divisor such as 1")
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

// parseAmount returns the absolute value of an amount. See [AmountCheck] for the divisor. If the amount can be read in
// two ways, as 1,002 can, it is read with the decimal mark that the neighboring amounts use, provided that they agree.
func parseAmount(text string, divisor int64, neighbors decimalMarks) (*big.Rat, error) {
	r := readAmount(text)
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
		return nil, fmt.Errorf("%q %w", text, errAmbiguousAmount)
	case strings.Contains(r.point, "."):
		number = r.comma
	}
	if divisor > 0 && strings.Contains(number, ".") {
		return nil, fmt.Errorf("%q %w", text, errFractionOfUnit)
	}
	value, _ := new(big.Rat).SetString(number) // It matched groupedNumberPattern.
	return value.Quo(value, big.NewRat(max(divisor, 1), 1)), nil
}
