package jsondecode

import (
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// ParsePointer reads RFC 6901, section 3. Every pointer has one spelling only,
// so pointers can be compared as text.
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

// Errors of [FieldPointer.ReadStringOrInteger].
var (
	ErrInvalidJSON  = errors.New("the body is not valid JSON")
	ErrFieldMissing = errors.New("the body has no value")
)

// A FieldPointer is the place of an id or a time in a body.
type FieldPointer struct {
	pointer string // as errors name it
	tokens  []string
}

// NewFieldPointer takes a JSON Pointer to a part of a body.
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

// WholeBody points to a body that is a single value.
func WholeBody() FieldPointer { return FieldPointer{pointer: "the top level"} }

// ReadStringOrInteger returns the field's string, or the digits of its integer.
// Null and a blank string count as absent.
func (f FieldPointer) ReadStringOrInteger(body []byte) (string, error) {
	value, err := f.find(body)
	if err != nil {
		return "", err
	}
	if digits, ok := integerDigits(string(value)); ok {
		return digits, nil
	}
	if value[0] != '"' { // 1.7e1 may be a rounded id.
		return "", fmt.Errorf("the value at %s is neither a string nor a plain integer", f.pointer)
	}
	return f.decodeString(value)
}

// ReadAnyNumber is [FieldPointer.ReadStringOrInteger] for a time, where rounding does no harm.
// It returns a number as it is spelled.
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

// maxExactFloatDigits is how many digits a float64 always keeps. A longer id may have been rounded to another id.
const maxExactFloatDigits = 15

// integerDigits returns the digits of a valid value such as 55 or 55.0.
// CodeBuild's events spell integers the second way.
func integerDigits(value string) (digits string, ok bool) {
	digits, wasFloat := strings.CutSuffix(value, ".0")
	unsigned := strings.TrimPrefix(digits, "-")
	return digits, strings.Trim(unsigned, "0123456789") == "" && (!wasFloat || len(unsigned) <= maxExactFloatDigits)
}

// childValue returns a member or element of a valid value, or nil.
func childValue(value json.RawMessage, token string) (found json.RawMessage, _ error) {
	var list []json.RawMessage
	if value[0] == '[' && json.Unmarshal(value, &list) == nil {
		if i, err := strconv.Atoi(token); err == nil && i >= 0 && i < len(list) {
			return list[i], nil
		}
	}
	object, _ := ParseObject(string(value)) // Any other value has no members.
	alike := 0
	for _, m := range object {
		if strings.EqualFold(m.Name, token) { // encoding/json ignores case, so the handler might see another value.
			alike++
		}
		if m.Name == token {
			found = m.Value
		}
	}
	if alike > 1 {
		return nil, fmt.Errorf("%d members are named %s, ignoring case", alike, token)
	}
	return found, nil
}
