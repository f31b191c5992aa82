package payloadhash_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// oracle is a slow, independent implementation of the canonical form, built on encoding/json and math/big.
func oracle(body []byte, maxDepth int) (string, error) {
	return oracleBy(body, maxDepth, strings.EqualFold)
}

type sameName func(a, b string) bool

func oracleBy(body []byte, maxDepth int, same sameName) (string, error) {
	switch {
	case bytes.HasPrefix(body, []byte("\ufeff")), !utf8.Valid(body), !json.Valid(body):
		return "", errors.New("not JSON")
	case hasLoneSurrogate(string(body)):
		return "", errors.New("lone surrogate")
	}
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.UseNumber()
	return oracleValue(dec, maxDepth, same)
}

func oracleValue(dec *json.Decoder, depth int, same sameName) (string, error) {
	token, err := dec.Token()
	if err != nil {
		return "", err
	}
	switch token := token.(type) {
	case json.Delim:
		if depth == 0 {
			return "", errors.New("too deep")
		}
		if token == '[' {
			return oracleArray(dec, depth-1, same)
		}
		return oracleObject(dec, depth-1, same)
	case json.Number:
		return oracleNumber(token.String())
	case string:
		return oracleQuote(token), nil
	case nil:
		return "null", nil
	}
	return fmt.Sprint(token), nil
}

func oracleArray(dec *json.Decoder, depth int, same sameName) (string, error) {
	var parts []string
	for dec.More() {
		part, err := oracleValue(dec, depth, same)
		if err != nil {
			return "", err
		}
		parts = append(parts, part)
	}
	_, err := dec.Token()
	return "[" + strings.Join(parts, ",") + "]", err
}

func oracleObject(dec *json.Decoder, depth int, same sameName) (string, error) {
	members := map[string]string{}
	for dec.More() {
		token, err := dec.Token()
		if err != nil {
			return "", err
		}
		name := token.(string)
		for other := range members {
			if same(name, other) {
				return "", errors.New("duplicate")
			}
		}
		members[name], err = oracleValue(dec, depth, same)
		if err != nil {
			return "", err
		}
	}
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(members)) {
		parts = append(parts, oracleQuote(name)+":"+members[name])
	}
	_, err := dec.Token()
	return "{" + strings.Join(parts, ",") + "}", err
}

func oracleQuote(s string) string {
	pairs := []string{`"`, `\"`, `\`, `\\`, "\b", `\b`, "\t", `\t`, "\n", `\n`, "\f", `\f`, "\r", `\r`}
	for c := range 0x20 {
		if !strings.ContainsRune("\b\t\n\f\r", rune(c)) {
			pairs = append(pairs, string(rune(c)), fmt.Sprintf(`\u%04x`, c))
		}
	}
	return `"` + strings.NewReplacer(pairs...).Replace(s) + `"`
}

func oracleNumber(text string) (string, error) {
	mantissa, exponent, _ := strings.Cut(strings.ToLower(text), "e")
	if strings.Trim(mantissa, "-0.") == "" {
		return "0", nil
	}
	// big.Rat expands exponents in full, so reject huge ones first. No test body has enough digits to bring such an
	// exponent back into range.
	if n, err := strconv.ParseInt(exponent, 10, 64); exponent != "" && (err != nil || n > 6_000 || n < -6_000) {
		return "", errors.New("exponent")
	}
	r, ok := new(big.Rat).SetString(text)
	if !ok {
		return "", errors.New("not a number")
	}
	power, ten := 0, big.NewInt(10)
	for !r.IsInt() && power >= -1000 {
		r.Mul(r, new(big.Rat).SetInt(ten))
		power--
	}
	n := r.Num()
	for r.IsInt() && power <= 1000 {
		quotient, rest := new(big.Int).QuoRem(n, ten, new(big.Int))
		if rest.Sign() != 0 {
			break
		}
		n = quotient
		power++
	}
	switch {
	case power > 1000 || power < -1000:
		return "", errors.New("exponent")
	case power == 0:
		return n.String(), nil
	}
	return fmt.Sprintf("%de%d", n, power), nil
}

// hasLoneSurrogate reports whether body contains an escaped surrogate that is not part of a pair. It does not need to
// parse body, because in valid JSON a backslash occurs only in strings and always escapes the next character.
func hasLoneSurrogate(body string) bool {
	escapes := regexp.MustCompile(`(?s)\\(u[0-9a-fA-F]{4}|.)`).FindAllStringIndex(body, -1)
	for i := 0; i < len(escapes); i++ {
		unit := surrogate(body, escapes[i])
		if unit == 0 {
			continue
		}
		if i+1 == len(escapes) || escapes[i+1][0] != escapes[i][1] ||
			utf16.DecodeRune(unit, surrogate(body, escapes[i+1])) == utf8.RuneError {
			return true
		}
		i++
	}
	return false
}

func surrogate(body string, at []int) rune {
	if at[1]-at[0] != 6 {
		return 0
	}
	unit, _ := strconv.ParseUint(body[at[0]+2:at[1]], 16, 16)
	if !utf16.IsSurrogate(rune(unit)) {
		return 0
	}
	return rune(unit)
}

// oracleWithPointers is like oracle, but first applies Select and Volatile to the decoded body. The pointers must
// already have been validated by New.
func oracleWithPointers(body []byte, selected string, volatile ...string) (string, error) {
	if _, err := oracleBy(body, fuzzDepth, func(a, b string) bool { return a == b }); err != nil {
		return "", err
	}
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.UseNumber()
	var tree any
	if err := dec.Decode(&tree); err != nil {
		return "", err
	}
	var pointers [][]string
	for _, pointer := range volatile {
		pointers = append(pointers, oracleTokens(pointer))
	}
	for _, token := range oracleTokens(selected) {
		inner, ok := oracleChildren(tree)[token]
		if !ok || hasCaseConflict(oracleChildren(tree), oracleChildren(tree)) {
			return "", errors.New("selected member is missing or ambiguous")
		}
		tree, pointers = inner, oracleBelow(pointers, token)
	}
	pruned, kept, cut := oraclePrune(tree, pointers)
	if cut && kept == 0 {
		return "", errors.New("nothing left")
	}
	text, err := json.Marshal(pruned)
	if err != nil {
		return "", err
	}
	return oracle(text, fuzzDepth)
}

func oracleTokens(pointer string) []string {
	var tokens []string
	for _, token := range strings.Split(pointer, "/")[1:] {
		tokens = append(tokens, strings.ReplaceAll(strings.ReplaceAll(token, "~1", "/"), "~0", "~"))
	}
	return tokens
}

func oracleChildren(value any) map[string]any {
	children := map[string]any{}
	switch value := value.(type) {
	case map[string]any:
		return value
	case []any:
		for i, element := range value {
			children[strconv.Itoa(i)] = element
		}
	}
	return children
}

func oracleBelow(pointers [][]string, token string) (below [][]string) {
	for _, pointer := range pointers {
		if pointer[0] == token || pointer[0] == "*" {
			below = append(below, pointer[1:])
		}
	}
	return below
}

// oraclePrune removes the parts of value that match pointers. It returns what remains, the number of scalars and empty
// containers that were kept, and whether anything was removed.
func oraclePrune(value any, pointers [][]string) (pruned any, kept int, cut bool) {
	children := oracleChildren(value)
	if len(children) == 0 {
		return value, 1, false
	}
	left := map[string]any{}
	for name, child := range children {
		below := oracleBelow(pointers, name)
		if oracleEndsIn(below) {
			cut = true
			continue
		}
		inner, n, c := oraclePrune(child, below)
		left[name] = inner
		kept, cut = kept+n, cut || c
	}
	if hasCaseConflict(left, children) {
		return func() {}, kept, cut // A func makes json.Marshal fail, which rejects the body.
	}
	list, ok := value.([]any)
	if !ok {
		return left, kept, cut
	}
	elements := []any{}
	for i := range list {
		if element, ok := left[strconv.Itoa(i)]; ok {
			elements = append(elements, element)
		}
	}
	return elements, kept, cut
}

func oracleEndsIn(pointers [][]string) bool {
	for _, pointer := range pointers {
		if len(pointer) == 0 {
			return true
		}
	}
	return false
}

// hasCaseConflict reports whether a kept name differs from another name only in case.
func hasCaseConflict(kept, all map[string]any) bool {
	for name := range kept {
		for other := range all {
			if name != other && strings.EqualFold(name, other) {
				return true
			}
		}
	}
	return false
}
