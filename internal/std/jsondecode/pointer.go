package jsondecode

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// ParsePointer splits a JSON Pointer (RFC 6901, section 3) into its tokens. Each pointer has only one valid spelling,
// so pointers can be compared as strings.
func ParsePointer(pointer string) ([]string, error) {
	if pointer == "" {
		return nil, nil
	}
	if pointer[0] != '/' {
		return nil, fmt.Errorf("is %q; a JSON Pointer starts with a slash, as in /meta/sent_at", pointer)
	}
	tokens := strings.Split(pointer[1:], "/")
	for i, token := range tokens {
		tildes := strings.Count(token, "~0") + strings.Count(token, "~1")
		if strings.Count(token, "~") != tildes {
			return nil, fmt.Errorf("is %q; in a JSON Pointer a tilde is written ~0, and a slash in a name ~1", pointer)
		}
		tokens[i] = strings.NewReplacer("~1", "/", "~0", "~").Replace(token)
	}
	return tokens, nil
}

// Errors returned by [FieldPointer.ReadStringOrInteger].
var (
	ErrInvalidJSON  = errors.New("the body is not valid JSON")
	ErrFieldMissing = errors.New("the body has no value")
)

// A FieldPointer locates a field, such as an ID or a timestamp, in a JSON body.
type FieldPointer struct {
	pointer string // used in error messages
	tokens  []string
}

// NewFieldPointer parses a JSON Pointer, which must refer to a field rather than to the whole body.
func NewFieldPointer(pointer string) (FieldPointer, error) {
	tokens, err := ParsePointer(pointer)
	if err != nil {
		return FieldPointer{}, fmt.Errorf("the pointer %w", err)
	}
	if len(tokens) == 0 {
		return FieldPointer{}, errors.New("the pointer is empty; name a field, as in /order/id")
	}
	return FieldPointer{pointer, tokens}, nil
}

// WholeBody returns a FieldPointer to the top-level value, for bodies that consist of a single string or number.
func WholeBody() FieldPointer { return FieldPointer{pointer: "the top level"} }

// ReadStringOrInteger returns the value of a string or integer field as text. Null values and blank strings are treated
// as missing.
func (f FieldPointer) ReadStringOrInteger(body []byte) (string, error) {
	value, err := f.find(body)
	if err != nil {
		return "", err
	}
	if digits, ok := integerDigits(string(value)); ok {
		return digits, nil
	}
	if value[0] != '"' { // Reject numbers like 1.7e1, which could be an ID that lost precision.
		return "", fmt.Errorf("the value at %s is neither a string nor a plain integer", f.pointer)
	}
	return f.decodeString(value)
}

// ReadAnyNumber is like [FieldPointer.ReadStringOrInteger] but accepts any number and returns it verbatim. It is meant
// for timestamps, where rounding is harmless.
func (f FieldPointer) ReadAnyNumber(body []byte) (string, error) {
	value, err := f.find(body)
	switch {
	case err != nil:
		return "", err
	case value[0] == '"':
		return f.decodeString(value)
	case value[0] == '-' || '0' <= value[0] && value[0] <= '9':
		return string(value), nil
	}
	return "", fmt.Errorf("the value at %s is neither a string nor a number", f.pointer)
}

func (f FieldPointer) find(body []byte) (json.RawMessage, error) {
	if !json.Valid(body) {
		return nil, ErrInvalidJSON
	}
	value := json.RawMessage(strings.TrimSpace(string(body)))
	for _, token := range f.tokens {
		var err error
		if value, err = childValue(value, token); err != nil {
			return nil, fmt.Errorf("%s is ambiguous: %w", f.pointer, err)
		} else if value == nil || string(value) == "null" {
			return nil, fmt.Errorf("%w at %s", ErrFieldMissing, f.pointer)
		}
	}
	return value, nil
}

func (f FieldPointer) decodeString(value json.RawMessage) (string, error) {
	s, err := decodeString("value at "+f.pointer, value)
	if err == nil && strings.TrimSpace(s) == "" {
		err = fmt.Errorf("%w at %s, only a blank string", ErrFieldMissing, f.pointer)
	}
	return s, err
}

// maxExactFloatDigits is the number of decimal digits that a float64 is guaranteed to preserve. A longer ID may have
// been rounded to a different ID.
const maxExactFloatDigits = 15

// integerDigits returns the digits of a JSON integer written as either 55 or 55.0. CodeBuild events use the second
// form. The value must be valid JSON.
func integerDigits(value string) (digits string, ok bool) {
	digits, wasFloat := strings.CutSuffix(value, ".0")
	unsigned := strings.TrimPrefix(digits, "-")
	return digits, strings.Trim(unsigned, "0123456789") == "" && (!wasFloat || len(unsigned) <= maxExactFloatDigits)
}

// childValue returns the object member or array element identified by token, or nil if there is none. The value must be
// valid JSON.
func childValue(value json.RawMessage, token string) (found json.RawMessage, _ error) {
	var list []json.RawMessage
	if value[0] == '[' && json.Unmarshal(value, &list) == nil {
		if i, err := strconv.Atoi(token); err == nil && i >= 0 && i < len(list) {
			return list[i], nil
		}
	}
	object, _ := ParseObject(string(value)) // If value is not an object, the result is empty.
	matches := 0
	for _, m := range object {
		if strings.EqualFold(m.Name, token) { // encoding/json ignores case, so the handler could see any of these.
			matches++
		}
		if m.Name == token {
			found = m.Value
		}
	}
	if matches > 1 {
		return nil, fmt.Errorf("%d members are named %s, ignoring case", matches, token)
	}
	return found, nil
}
