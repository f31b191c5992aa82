package csvtable

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Fold returns the form in which column names and status values are compared. It ignores case in any language, the
// kind and amount of whitespace, and invisible characters. Bytes that are not UTF-8 are kept.
func Fold(text string) string {
	if !DependsOnEncoding(text) {
		return collapseSpaces(strings.ToLower(text))
	}
	folded := make([]byte, 0, len(text))
	for text != "" {
		r, size := utf8.DecodeRuneInString(text)
		if r == utf8.RuneError {
			folded = append(folded, text[:size]...)
		} else {
			folded = appendFolded(folded, r)
		}
		text = text[size:]
	}
	return collapseSpaces(string(folded))
}

func appendFolded(folded []byte, r rune) []byte {
	// Uppercasing first unites the letters that share a capital, such as σ and ς, or i and ı.
	r = unicode.ToLower(unicode.ToUpper(r))
	const dotAbove = '\u0307' // Some programs lowercase İ to an i and this mark.
	switch {
	case r == 'ß':
		return append(folded, "ss"...)
	case r == dotAbove, unicode.Is(unicode.Cf, r):
		return folded
	case unicode.Is(unicode.Greek, r): // Greek drops its accents when it is written in capitals.
		if i := slices.Index([]rune("άέήίϊΐόύϋΰώ"), r); i >= 0 {
			r = []rune("αεηιιιουυυω")[i]
		}
	}
	return utf8.AppendRune(folded, r)
}

func collapseSpaces(text string) string {
	if !strings.ContainsFunc(text, unicode.IsSpace) {
		return text
	}
	return strings.Join(strings.Fields(text), " ")
}
