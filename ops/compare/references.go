package compare

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
	"unicode"
)

// This file finds downstream keys, which are version 4 UUIDs, and the provider's IDs in the free text of a statement.
// Banks truncate and reformat both, so they are compared as normalized tokens.

const (
	// keyPrefixDigits is the number of leading hex digits of a key that are compared. They contain 60 random bits, so
	// comparing a million lines with a million steps produces a false match in about one run in a million.
	keyPrefixDigits = 16
	// minIDDigits is the minimum length of a numeric ID. A shorter number may be an amount or a postal code.
	minIDDigits = 7

	decimalDigits = "0123456789"
	cellSeparator = "\x00"
)

// A searchToken is the prefix of a downstream key or the hash of an ID.
type searchToken [keyPrefixDigits / 2]byte

// extractKeyTokens returns each run of 16 hex digits that can begin a version 4 UUID. It skips hyphens and spaces,
// because banks drop the former and add the latter.
//
// Any numeric text can contain such a run by chance. likely is true if a run resembles a real key so closely that its
// line should be reported when no record matches it.
func extractKeyTokens(text string) (keys []searchToken, likely bool) {
	const (
		version, variant = 12, 16 // positions of the digits that RFC 9562 fixes
		// Key lengths, in hex digits. A key shorter than shortKey is truncated, so its variant digit is not trusted.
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
			// If the candidate starts a word, don't require a valid UUID variant digit. The key may have been truncated
			// before that digit and followed by other digits, such as a date.
			if digits[i+version] != '4' || longEnough && !hasVariant && !startsWord {
				continue
			}
			var key searchToken
			_, _ = hex.Decode(key[:], digits[i:i+keyPrefixDigits]) // cannot fail: digits contains only hex digits
			keys = append(keys, key)
			// A partial key in the middle of a word is often a coincidence, so don't report it as a likely key.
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

// hasUUIDHyphens reports whether key starts with hyphenated groups of 8-4-4 characters, with no decimal digit directly
// after the third group.
func hasUUIDHyphens(key string) bool {
	return key[8] == '-' && key[13] == '-' && (len(key) <= 18 || !isNumber(key[18:19]))
}

// looksLikeRandomHex distinguishes a key from a decimal number by counting letters. It returns true for 99% of
// truncated keys, and false for dates and amounts, even when they follow an IBAN country code.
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
	_, _ = hex.Decode(t[:], []byte(key[:8]+key[9:13]+key[14:18])) // cannot fail: these are all hex digits
	return t
}

func searchTokenOfID(id string) searchToken {
	sum := sha256.Sum256([]byte(normalizeID(id)))
	return searchToken(sum[:len(searchToken{})])
}

// normalizeID undoes the ways in which exports reformat an ID: some convert it to uppercase, Wise adds a prefix such as
// TRANSFER- to numeric IDs, and spreadsheets drop leading zeros.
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

// trimSpreadsheetMarks removes the characters that exports add to keep a spreadsheet from rounding an ID: a backtick
// (WeChat Pay), an apostrophe, a tab, or a formula such as ="123". It also narrows full-width digits.
func trimSpreadsheetMarks(cell string) string {
	if quoted, ok := strings.CutPrefix(cell, `="`); ok {
		cell = strings.TrimSuffix(quoted, `"`)
	}
	return strings.Map(func(r rune) rune {
		if r >= '０' && r <= '９' {
			return r - '０' + '0'
		}
		return r
	}, strings.Trim(cell, "`'\t "))
}

func isNumber(text string) bool { return text != "" && strings.Trim(text, decimalDigits) == "" }

// extractIDTokens returns a token for each cell or word in a row that could be an ID. Words are included because the
// line for a returned payment often mentions the original payment's ID in its description.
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

// mentionsID reports whether any cell of the line contains id.
func (l StatementLine) mentionsID(id string) bool {
	return l.idEquals(id) || id != "" && slices.Contains(extractIDTokens(l.searchText()), searchTokenOfID(id))
}

func (l StatementLine) searchText() string {
	if l.text == nil {
		return l.Reference
	}
	return *l.text
}

// hasProviderID reports whether the line has an ID assigned by the provider. An ID that merely repeats our own key does
// not count, because a duplicate payment would have the same ID.
func (l StatementLine) hasProviderID() bool {
	// A long number can look like a key by chance, so treat it as an ID even if the reference repeats it.
	return isNumber(l.ID) || l.ID != "" && !haveCommonKey(l.ID, l.Reference)
}

// idEquals reports whether the line's ID equals id after normalization. An empty id never matches.
func (l StatementLine) idEquals(id string) bool {
	return id != "" && normalizeID(l.ID) == normalizeID(id)
}
