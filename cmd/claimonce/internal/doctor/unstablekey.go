package doctor

import (
	"slices"
	"strings"
	"unicode"

	"github.com/claimonce/claimonce/queue"
)

// A lifetime is how long an id stays the same, as far as its name tells.
type lifetime int

const (
	stable          lifetime = iota // as far as anybody can tell
	maybePerAttempt                 // it depends on the producer
	perAttempt                      // a producer's retry has a new id
)

// unstableID finds a short-lived id, such as a trace id, that contains the key. own names the key's attributes.
func unstableID(m *queue.Message, key string, own ...string) (name string, lives lifetime) {
	if key == "" {
		return "", stable
	}
	if m.ID == key {
		return "the broker's id of the message", perAttempt
	}
	for _, a := range m.Attributes {
		if slices.ContainsFunc(own, func(o string) bool { return strings.EqualFold(o, a.Name) }) ||
			!holds(string(a.Value), key) {
			continue
		}
		if is := lifetimeOf(a.Name); is > lives {
			name = "the attribute " + a.Name
			lives = is
		}
	}
	return name, lives
}

// lifetimeOf knows the names that libraries and brokers use. A business name, such as refund_request_id, is stable.
func lifetimeOf(name string) lifetime {
	name = strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, name)
	for _, tracing := range []string{"trace", "spanid", "correlation"} {
		if strings.Contains(name, tracing) {
			return perAttempt
		}
	}
	for _, prefix := range []string{"x", "http", "amzn", "amz", "aws", "sqs", "sns", "kafka", "lambda", "gateway"} {
		name = strings.TrimPrefix(name, prefix)
	}
	kind, isID := strings.CutSuffix(name, "id")
	if !isID {
		return stable
	}
	switch strings.TrimSuffix(kind, "uu") {
	case "request", "message", "msg", "attempt", "invocation":
		return perAttempt
	case "event", "ce", "cloudevents", "delivery":
		return maybePerAttempt
	}
	return stable
}

// holds reports whether value is the key or has it as a part, as in 00-TRACE-SPAN-01. A short key must match whole.
func holds(value, key string) bool {
	const shortestPart = 8
	if value == key {
		return true
	}
	before, after, found := strings.Cut(value, key)
	inWord := func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }
	return found && len(key) >= shortestPart && !strings.ContainsFunc(before[max(0, len(before)-1):], inWord) &&
		!strings.ContainsFunc(after[:min(1, len(after))], inWord)
}
