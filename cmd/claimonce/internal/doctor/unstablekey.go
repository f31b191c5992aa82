package doctor

import (
	"slices"
	"strings"
	"unicode"

	"github.com/claimonce/claimonce/queue"
)

// An idempotency key must stay the same when its producer retries. A key that was copied from a trace, request or
// message id does not, so the retry would take effect again. This file detects such keys in sampled messages.

// An idStability is how long an id stays the same, as far as its name tells.
type idStability int

const (
	lifetimeStable          idStability = iota // as far as anybody can tell
	lifetimeMaybePerAttempt                    // it depends on the producer
	lifetimePerAttempt                         // a producer's retry has a new id
)

// findShortLivedIDWithKey finds a short-lived id, such as a trace id, that contains the key.
// own names the key's attributes.
func findShortLivedIDWithKey(m *queue.Message, key string, own ...string) (name string, lifetime idStability) {
	if key == "" {
		return "", lifetimeStable
	}
	if m.ID == key {
		return "the broker's id of the message", lifetimePerAttempt
	}
	for _, a := range m.Attributes {
		if slices.ContainsFunc(own, func(o string) bool { return strings.EqualFold(o, a.Name) }) ||
			!containsKey(string(a.Value), key) {
			continue
		}
		if is := guessIDLifetime(a.Name); is > lifetime {
			name = "the attribute " + a.Name
			lifetime = is
		}
	}
	return name, lifetime
}

// guessIDLifetime knows the names that libraries and brokers use.
// A business name, such as refund_request_id, is stable.
func guessIDLifetime(name string) idStability {
	name = strings.Map(func(r rune) rune {
		if unicode.IsLetter(r) || unicode.IsDigit(r) {
			return unicode.ToLower(r)
		}
		return -1
	}, name)
	for _, tracing := range []string{"trace", "spanid", "correlation"} {
		if strings.Contains(name, tracing) {
			return lifetimePerAttempt
		}
	}
	for _, prefix := range []string{"x", "http", "amzn", "amz", "aws", "sqs", "sns", "kafka", "lambda", "gateway"} {
		name = strings.TrimPrefix(name, prefix)
	}
	kind, isID := strings.CutSuffix(name, "id")
	if !isID {
		return lifetimeStable
	}
	switch strings.TrimSuffix(kind, "uu") {
	case "request", "message", "msg", "attempt", "invocation":
		return lifetimePerAttempt
	case "event", "ce", "cloudevents", "delivery":
		return lifetimeMaybePerAttempt
	}
	return lifetimeStable
}

// containsKey reports whether value is the key or has it as a part, as in 00-TRACE-SPAN-01.
// A short key must match whole.
func containsKey(value, key string) bool {
	const shortestPart = 8
	if value == key {
		return true
	}
	before, after, found := strings.Cut(value, key)
	inWord := func(r rune) bool { return unicode.IsLetter(r) || unicode.IsDigit(r) }
	return found && len(key) >= shortestPart && !strings.ContainsFunc(before[max(0, len(before)-1):], inWord) &&
		!strings.ContainsFunc(after[:min(1, len(after))], inWord)
}
