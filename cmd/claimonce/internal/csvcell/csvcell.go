// Package csvcell escapes the cells of a CSV export so that a spreadsheet does not evaluate them, and recognizes that
// escaping when a cell is copied into a key list.
package csvcell

import (
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
)

var (
	plainNumberPattern = regexp.MustCompile(`^[+-]?[0-9]+([.,][0-9]+)*$`)
	// A formula can also start after a semicolon, because a spreadsheet that uses semicolons as separators starts a new
	// cell there regardless of our quoting.
	formulaStartPattern = regexp.MustCompile(`(^|;)([\pZ"]*[-=+@－＝＋＠])`)
)

// EscapeFormula converts text to a single line that a spreadsheet will not evaluate as a formula. This is necessary
// because keys, labels and results are untrusted input.
// See https://owasp.org/www-community/attacks/CSV_Injection.
func EscapeFormula(text string) string {
	first, _ := utf8.DecodeRuneInString(text)
	if (unicode.IsLetter(first) || unicode.IsDigit(first)) && !strings.Contains(text, ";") {
		return termtext.Sanitize(text) // Fast path: the regexps below would make a large export twice as slow.
	}
	if plainNumberPattern.MatchString(text) { // A negative amount must stay a number.
		return text
	}
	return formulaStartPattern.ReplaceAllString(termtext.Sanitize(text), "$1'$2")
}

// TrimFormulaEscape removes the apostrophe that [EscapeFormula] puts before a key or tenant. That is unambiguous,
// because no stored key or tenant begins with a quote.
func TrimFormulaEscape(cell string) string {
	if text, ok := strings.CutPrefix(cell, "'"); ok && strings.HasPrefix(EscapeFormula(text), "'") {
		return text
	}
	return cell
}

// MayHaveInnerFormulaEscape reports whether [EscapeFormula] could have put an apostrophe after a semicolon in cell.
// That cannot be undone, because the apostrophe may also be part of a key.
func MayHaveInnerFormulaEscape(cell string) bool {
	parts := strings.Split(cell, ";'")
	return slices.ContainsFunc(parts[1:], func(rest string) bool {
		return strings.HasPrefix(EscapeFormula(";"+rest), ";'")
	})
}
