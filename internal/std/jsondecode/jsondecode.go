// Package jsondecode decodes exactly one JSON value. Its errors never quote the input, which may be secret.
package jsondecode

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"slices"
	"strings"
)

// Decode decodes body into a T. To preserve precision, numbers in interface values become [json.Number], not float64.
func Decode[T any](body []byte) (T, error) {
	var v, zero T
	if err := decodeInto(&v, body); err != nil {
		return zero, err
	}
	return v, nil
}

func decodeInto(v any, body []byte) error {
	dec := json.NewDecoder(bytes.NewReader(body))
	dec.UseNumber()
	if err := dec.Decode(v); err != nil {
		return redactError(err, reflect.TypeOf(v))
	}
	if _, err := dec.Token(); !errors.Is(err, io.EOF) {
		return errors.New("unexpected data after the JSON value")
	}
	return nil
}

// ErrNoMatchingField means that none of the members of a non-empty JSON object match a field of the target struct.
var ErrNoMatchingField = errors.New("no member of the JSON object matches a field of the handler's type")

// BodyDecodeFunc returns a function that decodes a handler's message bodies. The function is like [Decode] but
// allocates less if T contains no interfaces. It also returns [ErrNoMatchingField] if the body matches none of T's
// fields, for example because it is wrapped in an unexpected envelope. Without that check, the handler could succeed on
// a zero T, and a corrected message with the same idempotency key could no longer be processed.
func BodyDecodeFunc[T any]() func([]byte) (T, error) {
	t := derefType(reflect.TypeFor[T]())
	needsNumbers := containsInterface(t, map[reflect.Type]bool{})
	needsMember := isPlainStruct(t) && t.NumField() > 0
	return func(body []byte) (T, error) {
		var v, zero T
		if needsNumbers || json.Unmarshal(body, &v) != nil {
			v = zero
			if err := decodeInto(&v, body); err != nil {
				return zero, err
			}
		}
		// A nonzero field proves that some member matched, so a typical body does not need to be parsed again.
		if needsMember && pointsToZero(reflect.ValueOf(&v)) && allFieldsUnknown[T](body) {
			return zero, ErrNoMatchingField
		}
		return v, nil
	}
}

func derefType(t reflect.Type) reflect.Type {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}

func pointsToZero(v reflect.Value) bool {
	for v.Kind() == reflect.Pointer && !v.IsNil() {
		v = v.Elem()
	}
	return v.IsZero()
}

// isPlainStruct reports whether t is a struct that does not implement [json.Unmarshaler].
func isPlainStruct(t reflect.Type) bool {
	return t.Kind() == reflect.Struct && !reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]())
}

// allFieldsUnknown reports whether body is a non-empty JSON object in which no member matches a field of T.
func allFieldsUnknown[T any](body []byte) bool {
	members, _ := ParseObject(string(body)) // If body is not an object, members is empty.
	return len(members) > 0 && !slices.ContainsFunc(members, func(m ObjectMember) bool {
		return !IsUnknownField[T](m.Name)
	})
}

// IsUnknownField reports whether T is a struct with no field that matches the given JSON member name. A type with a
// custom unmarshaler is assumed to accept every member.
func IsUnknownField[T any](member string) bool {
	t := derefType(reflect.TypeFor[T]())
	if !isPlainStruct(t) {
		return false
	}
	// Probe encoding/json rather than reimplement its rules for tags, case folding and embedded structs.
	probe, _ := json.Marshal(map[string]any{member: nil})
	dec := json.NewDecoder(bytes.NewReader(probe))
	dec.DisallowUnknownFields()
	err := dec.Decode(reflect.New(t).Interface())
	return err != nil && strings.Contains(err.Error(), "unknown field")
}

func containsInterface(t reflect.Type, seen map[reflect.Type]bool) bool {
	if seen[t] {
		return false
	}
	seen[t] = true
	switch t.Kind() { //nolint:exhaustive // Other kinds hold no further JSON values.
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		return containsInterface(t.Elem(), seen)
	case reflect.Struct:
		for f := range t.Fields() {
			if containsInterface(f.Type, seen) {
				return true
			}
		}
	}
	return t.Kind() == reflect.Interface
}

func redactError(err error, target reflect.Type) error {
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		if field := declaredPath(target, e.Field); field != "" {
			return fmt.Errorf("the value at byte %d in field %q is not valid for type %s", e.Offset, field, e.Type)
		}
		return fmt.Errorf("the value at byte %d is not valid for type %s", e.Offset, e.Type)
	}
	if e, ok := errors.AsType[*json.SyntaxError](err); ok {
		return fmt.Errorf("invalid JSON at byte %d", e.Offset)
	}
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("unexpected end of JSON input")
	}
	return errors.New("cannot decode the JSON value into the requested type")
}

// declaredPath follows an error's dotted path through t, up to the first map or custom unmarshaler, and returns the
// names that t declares. It copies nothing from path, which since Go 1.27 includes map keys and other input.
func declaredPath(t reflect.Type, path string) string {
	const maxDepth = 10 // In a recursive type, the input determines the depth.
	var names []string
	for _, part := range strings.SplitN(path, ".", maxDepth) {
		if t = derefType(t); t.Kind() == reflect.Slice || t.Kind() == reflect.Array {
			t = derefType(t.Elem())
			if strings.Trim(part, "0123456789") == "" { // Since Go 1.27, the path includes indexes.
				continue
			}
		}
		name, fieldType := findField(t, part)
		if fieldType == nil {
			break
		}
		names, t = append(names, name), fieldType
	}
	return strings.Join(names, ".")
}

// findField returns the JSON name and the type of t's field for a member. The type is nil if there is no such field.
func findField(t reflect.Type, member string) (string, reflect.Type) {
	if !isPlainStruct(t) {
		return "", nil
	}
	for _, f := range reflect.VisibleFields(t) {
		tag, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if name := cmp.Or(tag, f.Name); strings.EqualFold(name, member) && (f.IsExported() || f.Anonymous) {
			return name, f.Type
		}
	}
	return "", nil
}

// An OrderedObject is a JSON object that preserves member order and duplicate names. Errors from its methods never
// include names taken from the input.
type OrderedObject []ObjectMember

// An ObjectMember is a name/value pair in a JSON object.
type ObjectMember struct {
	Name  string
	Value json.RawMessage
}

// ParseObject parses an object. On error it also returns the members read so far.
func ParseObject(text string) (o OrderedObject, err error) {
	d := json.NewDecoder(strings.NewReader(text))
	if t, err := d.Token(); err != nil || t != json.Delim('{') {
		return nil, errors.New("not a JSON object")
	}
	for d.More() {
		name, err := d.Token()
		if err != nil {
			return o, errors.New("not valid JSON")
		}
		m := ObjectMember{}
		m.Name, _ = name.(string) // names are always strings
		if err := d.Decode(&m.Value); err != nil {
			return o, errors.New("not valid JSON")
		}
		o = append(o, m)
	}
	if _, err := d.Token(); err != nil {
		return o, errors.New("not valid JSON")
	}
	if strings.TrimLeft(text[d.InputOffset():], " \t\r\n") != "" {
		return o, errors.New("trailing data after the JSON object")
	}
	return o, nil
}

// Has reports whether there is a member with this name.
func (o OrderedObject) Has(name string) bool {
	return slices.ContainsFunc(o, func(m ObjectMember) bool { return m.Name == name })
}

// GetUnique returns the value of the named member, or an error if the member is missing or duplicated.
func (o OrderedObject) GetUnique(name string) (value json.RawMessage, err error) {
	n := 0
	for _, m := range o {
		if m.Name == name {
			value = m.Value
			n++
		}
	}
	if n != 1 {
		return nil, fmt.Errorf("found %d fields named %s, want exactly one", n, name)
	}
	return value, nil
}

// HasStringValue reports whether any member with this name has the value want.
// An empty want matches any non-empty string.
func (o OrderedObject) HasStringValue(name, want string) bool {
	for _, m := range o {
		var s string
		if m.Name != name || m.Value[0] != '"' || json.Unmarshal(m.Value, &s) != nil {
			continue
		}
		if s == want && want != "" || s != "" && want == "" {
			return true
		}
	}
	return false
}

// GetString is like [OrderedObject.GetUnique] but decodes the value as a string.
func (o OrderedObject) GetString(name string) (s string, err error) {
	raw, err := o.GetUnique(name)
	if err != nil {
		return "", err
	}
	return decodeString(name, raw)
}

func decodeString(name string, raw json.RawMessage) (s string, _ error) {
	if raw[0] != '"' || json.Unmarshal(raw, &s) != nil {
		return "", fmt.Errorf("the %s is not a string", name)
	}
	if replaced := strings.Count(s, "\ufffd"); replaced > 0 && replaced > countReplacementChars(string(raw)) {
		return "", fmt.Errorf("the %s is not valid Unicode", name)
	}
	return s, nil
}

// countReplacementChars counts the U+FFFD characters, literal or escaped, in a raw JSON string. The count is used to
// detect lone surrogates, which Go also decodes as U+FFFD and which could therefore make different messages look equal.
// Escaped backslashes are removed first so that they are not mistaken for the start of an escape sequence.
func countReplacementChars(raw string) int {
	escapes := strings.ToLower(strings.ReplaceAll(raw, `\\`, "  "))
	return strings.Count(raw, "\ufffd") + strings.Count(escapes, `\ufffd`)
}
