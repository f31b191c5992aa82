package compare

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"unicode"
)

// This file finds keys and ids in the free text of a provider's statement, so that its lines can be matched to records.
// A downstream key is the idempotency key that the provider was given, in the form of a version 4 UUID. An id is the
// provider's own name for a payment. Banks truncate and reformat both, so they are compared as normalized tokens.

const (
	// keyPrefixDigits is how many digits of a key are compared. They hold 60 random bits, so a million lines and
	// a million steps meet by chance in about one of a million comparisons.
	keyPrefixDigits = 16
	// A number with fewer digits than minIDDigits may be an amount or a postcode.
	minIDDigits = 7

	decimalDigits = "0123456789"
	cellSeparator = "\x00"
)

// A searchToken is the beginning of a downstream key, or the digest of an id.
type searchToken [keyPrefixDigits / 2]byte

// extractKeyTokens returns each run of 16 hex digits that can begin a version 4 UUID. It skips hyphens and spaces,
// because banks drop the former and add the latter.
//
// Any row of numbers can have such a run by chance. likely reports that a run looks so much like a real key that its
// line should be reported if no record matches it.
func extractKeyTokens(text string) (keys []searchToken, likely bool) {
	const (
		version, variant = 12, 16 // positions of the digits that RFC 9562 fixes
		// Lengths in digits. With fewer than shortKey, the key was cut off, and its variant digit is not trusted.
		shortKey, wholeKey = 20, 32
	)
	digits := make([]byte, 0, 2*wholeKey)
	offsets := make([]int, 0, 2*wholeKey)
	for offset, r := range text + cellSeparator {
		if unicode.Is(unicode.ASCII_Hex_Digit, r) {
			digits = append(digits, text[offset])
			offsets = append(offsets, offset)
			continue
		}
		if r == '-' || unicode.IsSpace(r) {
			continue
		}
		for i := 0; i+keyPrefixDigits <= len(digits); i++ {
			startsWord := i == 0 || offsets[i-1] < offsets[i]-1
			longEnough := i+shortKey <= len(digits)
			hasVariant := longEnough && strings.IndexByte("89abAB", digits[i+variant]) >= 0
			// At the start of a word, forgive a wrong variant: the key may be cut off, and followed by a date.
			if digits[i+version] != '4' || longEnough && !hasVariant && !startsWord {
				continue
			}
			var key searchToken
			_, _ = hex.Decode(key[:], digits[i:i+keyPrefixDigits]) // They are all hexadecimal.
			keys = append(keys, key)
			// A partial key in the middle of a word is too often chance to count as likely.
			if startsWord || i+wholeKey <= len(digits) {
				looksRandom := hasVariant && looksLikeRandomHex(digits[i:min(i+wholeKey, len(digits))])
				looksTruncated := !longEnough && looksLikeRandomHex(digits[i:])
				looksFormatted := hasUUIDHyphens(text[offsets[i]:]) && (hasVariant || looksTruncated)
				likely = likely || looksRandom || looksFormatted
			}
			if i == 0 && hasVariant && len(digits) == wholeKey && hasUUIDHyphens(text[offsets[0]:]) {
				break // No other key begins inside this one.
			}
		}
		digits = digits[:0]
		offsets = offsets[:0]
	}
	return keys, likely
}

func containsDownstreamKey(text string) bool {
	_, likely := extractKeyTokens(text)
	return likely
}

func haveCommonKey(a, b string) bool {
	inA, _ := extractKeyTokens(a)
	inB, _ := extractKeyTokens(b)
	return slices.ContainsFunc(inA, func(key searchToken) bool { return slices.Contains(inB, key) })
}

// hasUUIDHyphens reports whether key is grouped 8-4-4, and no decimal digit prolongs the third group.
func hasUUIDHyphens(key string) bool {
	return key[8] == '-' && key[13] == '-' && (len(key) <= 18 || !isNumber(key[18:19]))
}

// looksLikeRandomHex tells a key from a number by counting its letters. It is true of 99 in 100 truncated keys. It is
// false of dates and amounts, even behind an IBAN's country code.
func looksLikeRandomHex(digits []byte) bool {
	const maxInNumbers = 2
	letters := 0
	for _, digit := range digits {
		if digit > '9' {
			letters++
		}
	}
	return letters > maxInNumbers
}

// searchTokenOfKey is a faster extractKeyTokens for a well-formed key.
func searchTokenOfKey(key string) (t searchToken) {
	_, _ = hex.Decode(t[:], []byte(key[:8]+key[9:13]+key[14:18])) // The groups of a UUID are hexadecimal.
	return t
}

func searchTokenOfID(id string) searchToken {
	sum := sha256.Sum256([]byte(normalizeID(id)))
	return searchToken(sum[:len(searchToken{})])
}

// normalizeID undoes what exports do to an id. Some write it in upper case, Wise puts a word such as TRANSFER- before
// a number, and a spreadsheet drops a number's first zeros.
func normalizeID(id string) string {
	id = trimSpreadsheetMarks(id)
	word, rest, _ := strings.Cut(id, "-")
	if len(rest) >= minIDDigits && isNumber(rest) && !strings.ContainsAny(word, decimalDigits) {
		id = rest
	}
	if number := strings.TrimLeft(id, "0"); isNumber(number) {
		return number
	}
	return strings.ToLower(id)
}

// trimSpreadsheetMarks removes what exports add to keep a spreadsheet from rounding an id: a backtick (WeChat Pay), an
// apostrophe, a tab, or a formula such as ="123".
func trimSpreadsheetMarks(cell string) string {
	if quoted, ok := strings.CutPrefix(cell, `="`); ok {
		cell = strings.TrimSuffix(quoted, `"`)
	}
	return strings.Trim(cell, "`'\t ")
}

func isNumber(text string) bool { return text != "" && strings.Trim(text, decimalDigits) == "" }

// extractIDTokens returns the cells and words of a row that may be ids.
// A return often names its payment in a description.
func extractIDTokens(text string) (ids []searchToken) {
	words := strings.Split(text, cellSeparator)
	for _, joiners := range []string{"_", "_-"} {
		words = slices.AppendSeq(words, strings.FieldsFuncSeq(text, func(r rune) bool {
			return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune(joiners, r)
		}))
	}
	slices.Sort(words)
	for _, word := range slices.Compact(words) {
		if len(word) >= minIDDigits || !isNumber(word) && strings.ContainsAny(word, decimalDigits) {
			ids = append(ids, searchTokenOfID(word))
		}
		if n := strings.TrimFunc(word, unicode.IsLetter); n != word && len(n) >= minIDDigits && isNumber(n) {
			ids = append(ids, searchTokenOfID(n)) // as in REF70000001
		}
	}
	return ids
}

// mentionsID reports whether the line has the id, in any cell.
func (l StatementLine) mentionsID(id string) bool {
	return id != "" && (normalizeID(l.ID) == normalizeID(id) ||
		slices.Contains(extractIDTokens(l.searchText()), searchTokenOfID(id)))
}

func (l StatementLine) searchText() string {
	if l.text == nil {
		return l.Reference
	}
	return *l.text
}

// hasProviderID is false if the line's id is only our own key, because a second booking would have that id too.
func (l StatementLine) hasProviderID() bool {
	// A long number can pass for a key by chance, but is an id even if the reference repeats it.
	return isNumber(l.ID) || l.ID != "" && !haveCommonKey(l.ID, l.Reference)
}

// idEquals is false of an empty id.
func (l StatementLine) idEquals(id string) bool {
	return id != "" && normalizeID(l.ID) == normalizeID(id)
}
