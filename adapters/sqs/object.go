package sqs

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

// object is a JSON object that keeps the order of its members, and duplicate names.
type object []member

type member struct {
	name  string
	value json.RawMessage
}

// readObject parses an object. On error it also returns the members read so far.
func readObject(text string) (o object, err error) {
	d := json.NewDecoder(strings.NewReader(text))
	if t, err := d.Token(); err != nil || t != json.Delim('{') {
		return nil, errors.New("it is not a JSON object")
	}
	for d.More() {
		name, err := d.Token()
		if err != nil {
			return o, errors.New("it is not valid JSON")
		}
		m := member{}
		m.name, _ = name.(string) // names are always strings
		if err := d.Decode(&m.value); err != nil {
			return o, errors.New("it is not valid JSON")
		}
		o = append(o, m)
	}
	if _, err := d.Token(); err != nil {
		return o, errors.New("it is not valid JSON")
	}
	if strings.TrimLeft(text[d.InputOffset():], " \t\r\n") != "" {
		return o, errors.New("there is more after its end")
	}
	return o, nil
}

func (o object) has(name string) bool {
	for _, m := range o {
		if m.name == name {
			return true
		}
	}
	return false
}

func (o object) one(name string) (value json.RawMessage, err error) {
	n := 0
	for _, m := range o {
		if m.name == name {
			value = m.value
			n++
		}
	}
	if n != 1 {
		return nil, fmt.Errorf("it has %d members %s, want one", n, name)
	}
	return value, nil
}

// anyText reports whether any member with this name has the value want. An empty want matches any non-empty string.
func (o object) anyText(name, want string) bool {
	for _, m := range o {
		var s string
		if m.name != name || m.value[0] != '"' || json.Unmarshal(m.value, &s) != nil {
			continue
		}
		if s == want && want != "" || s != "" && want == "" {
			return true
		}
	}
	return false
}

func (o object) text(name string) (s string, err error) {
	raw, err := o.one(name)
	if err != nil {
		return "", err
	}
	if raw[0] != '"' || json.Unmarshal(raw, &s) != nil {
		return "", fmt.Errorf("its %s is not a string", name)
	}
	if replaced := strings.Count(s, "\ufffd"); replaced > 0 && replaced > replacements(string(raw)) {
		return "", fmt.Errorf("its %s is not valid Unicode", name)
	}
	return s, nil
}

// replacements counts the U+FFFD characters that a JSON string really contains. Go also decodes a lone surrogate as
// U+FFFD, which would make different messages equal. Escaped backslashes are removed first, as they start no escape.
func replacements(raw string) int {
	escapes := strings.ToLower(strings.ReplaceAll(raw, `\\`, "  "))
	return strings.Count(raw, "\ufffd") + strings.Count(escapes, `\ufffd`)
}
