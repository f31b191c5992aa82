// Package shellword formats command arguments so that they are safe to paste into sh, bash, zsh, fish, PowerShell and
// cmd.exe, even if they contain customer-supplied text.
//
// These shells have only one form of quoting in common: double quotes around characters that none of them expands. Any
// other text is escaped, and the receiving program must call [Unescape].
package shellword

import (
	"fmt"
	"net/url"
	"strings"
	"unicode"
	"unicode/utf8"
)

const (
	// barePunctuation are the punctuation characters that need no quoting inside a word.
	barePunctuation = "-_./:=@+"
	// quotablePunctuation are the characters that have no special meaning inside double quotes. They include all ASCII
	// punctuation except $ ` \ " and, because of cmd.exe, ! and %.
	quotablePunctuation = barePunctuation + " #&'()*,;<>?[]^{|}~"

	escapedPrefix = "escaped:"
)

// Quote joins words with spaces, writing each one in the first of these forms that can represent it safely:
//
//	order-17
//	"ORDER#17"
//	escaped:50=25off
//
// Quoting does not stop a program from parsing a word as a flag. Put "--" before an argument that may begin with a
// dash.
func Quote(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		switch {
		case strings.HasPrefix(word, escapedPrefix) || strings.TrimFunc(word, isSafeInQuotes) != "":
			quoted[i] = escape(word)
		case isBare(word):
			quoted[i] = word
		default:
			quoted[i] = `"` + word + `"`
		}
	}
	return strings.Join(quoted, " ")
}

// Unescape decodes an argument that was escaped by [Quote]. Any other argument is returned unchanged, even if it has
// the "escaped:" prefix, so the key "escaped:order-17" is never mistaken for order-17.
func Unescape(arg string) string {
	rest, ok := strings.CutPrefix(arg, escapedPrefix)
	if !ok {
		return arg
	}
	word, err := url.PathUnescape(strings.ReplaceAll(rest, "=", "%"))
	if err != nil || Quote(word) != arg {
		return arg
	}
	return word
}

// escape encodes special bytes as =XX. Percent-encoding would be unsafe because cmd.exe expands the %CD% in %CD%80.
func escape(word string) string {
	out := []byte(escapedPrefix)
	for _, b := range []byte(word) {
		if isBareChar(rune(b)) && b != '=' {
			out = append(out, b)
		} else {
			out = fmt.Appendf(out, "=%02X", b)
		}
	}
	return string(out)
}

func isBare(word string) bool {
	if word == "" || strings.TrimFunc(word, isBareChar) != "" {
		return false
	}
	switch word[0] {
	case '=', '@': // zsh expands =ls, and PowerShell expands @name.
		return false
	case '-': // PowerShell splits -a.b and -a:b.
		return !strings.ContainsAny(word, ".:")
	}
	return true
}

func isBareChar(r rune) bool {
	return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' ||
		strings.ContainsRune(barePunctuation, r)
}

// isSafeInQuotes reports whether r is safe inside double quotes. It rejects non-ASCII punctuation because PowerShell
// treats typographic quotes as string delimiters.
func isSafeInQuotes(r rune) bool {
	if r < utf8.RuneSelf {
		return isBareChar(r) || strings.ContainsRune(quotablePunctuation, r)
	}
	return r != utf8.RuneError && unicode.In(r, unicode.Letter, unicode.Mark, unicode.Number, unicode.Symbol)
}
