package malformed_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// An input is a test message and its expected outcome. If reason is empty, the message must take effect; otherwise it
// must be dead-lettered with that reason.
type input struct {
	kind   string
	attrs  []queue.Attribute
	body   []byte
	reason string
	key    string // empty if the message has no usable key
	// reusesKey marks messages that share a key but have different bodies. Exactly one of them must take effect.
	reusesKey bool
	copies    int                          // number of additional copies to send
	corrupt   func(envelope string) string // corrupts the SNS envelope; nil leaves it intact
}

const tenantName = "Tenant"

// good returns the nth valid message. All other kinds of message are derived from it.
func good(n int) input {
	s := input{kind: "good", key: fmt.Sprint("key-", n)}
	s.body = fmt.Appendf(nil, `{"n":%d}`, n)
	s.attrs = []queue.Attribute{text(queue.DefaultKeyAttribute, s.key), text(tenantName, "acme")}
	return s
}

func text(name, value string) queue.Attribute {
	return queue.Attribute{Name: name, Value: []byte(value)}
}

// kinds returns the kinds of message that both transports can carry. Each is a function that modifies the nth valid
// message.
func kinds() map[string]func(s *input, n int) {
	key := func(v string) func(*input, int) {
		return func(s *input, _ int) { s.attrs[0].Value, s.key, s.reason = []byte(v), "", deadletter.MalformedKey }
	}
	body := func(format string) func(*input, int) {
		return func(s *input, n int) {
			s.body, s.reason = []byte(strings.ReplaceAll(format, "N", fmt.Sprint(n))), deadletter.MalformedBody
		}
	}
	with := func(name, value, reason string) func(*input, int) {
		return func(s *input, _ int) { s.attrs, s.reason = append(s.attrs, text(name, value)), reason }
	}
	return map[string]func(*input, int){
		"good, twice":               func(s *input, _ int) { s.copies = 1 },
		"good, the longest key":     func(s *input, n int) { s.setKey(fmt.Sprintf("%0255d", n)) },
		"good, a key outside ASCII": func(s *input, n int) { s.setKey(fmt.Sprint("kéy #", n)) },
		"good, ten attributes":      func(s *input, _ int) { s.fill(10, "value") },
		"good, a number of many digits": func(s *input, n int) {
			s.body = fmt.Appendf(nil, `{"n":%d,"x":%s}`, n, strings.Repeat("9", 20_000))
		},
		"good, a large exponent": func(s *input, n int) {
			s.body = fmt.Appendf(nil, `{"n":%d,"x":-1.5e-999}`, n)
		},
		"good, nearly too deep": func(s *input, n int) {
			s.body = fmt.Appendf(nil, `{"n":%d,"x":%s}`, n, deep(127))
		},
		"good, text of all planes": func(s *input, n int) {
			s.body = fmt.Appendf(nil, `{"n":%d,"x":"é€😀\u0000\ud83d\ude00"}`, n)
		},
		// The key equals the store ID of another valid message's record. If the two messages were mapped to the same
		// record, only one would take effect.
		"good, a key that looks like an id": func(s *input, n int) {
			s.setKey(dedupe.Key{Tenant: "acme", Operation: operation, ID: good(n - n%8).key}.StoreID())
		},
		"key reused": func(s *input, n int) {
			s.setKey(fmt.Sprint("rival-", n/reusedKeySpan))
			s.reusesKey = true
		},
		"no attributes": func(s *input, _ int) {
			s.attrs, s.key, s.reason = nil, "", deadletter.MissingTenant
		},
		"no key": func(s *input, _ int) {
			s.attrs, s.key, s.reason = s.attrs[1:], "", deadletter.MissingKey
		},
		"no key, ten attributes": func(s *input, _ int) {
			s.attrs, s.key, s.reason = s.attrs[1:], "", deadletter.MissingKey
			s.fill(10, "v")
		},
		"a blank key": func(s *input, _ int) {
			s.attrs[0].Value, s.key, s.reason = []byte(" \t "), "", deadletter.MissingKey
		},
		"a key too long":               key(strings.Repeat("k", 256)),
		"a key of 100,000 characters":  key(strings.Repeat("k", 100_000)),
		"a key in quotes":              key(`"key"`),
		"a key of two lines":           key("key\nforged: line"),
		"a key that hides a character": key("k\u200bey"),
		"a key of bytes": func(s *input, _ int) {
			s.attrs[0], s.key, s.reason = queue.Attribute{
				Name: s.attrs[0].Name, Value: []byte("k\xff\x00"), Binary: true,
			}, "", deadletter.MalformedKey
		},
		"a key under two spellings": func(s *input, _ int) {
			s.attrs, s.key, s.reason = append(s.attrs, text("idempotency-key", "other")), "", deadletter.MalformedKey
		},
		"no tenant": func(s *input, _ int) { s.attrs, s.reason = s.attrs[:1], deadletter.MissingTenant },
		"a tenant too long": func(s *input, _ int) {
			s.attrs[1].Value, s.reason = []byte(strings.Repeat("t", 129)), deadletter.MalformedKey
		},
		"made some day": with(queue.DefaultCreatedAtAttribute,
			"some day", deadletter.MalformedCreatedAt),
		"made at a time never set": with(queue.DefaultCreatedAtAttribute,
			"0001-01-01T00:00:00Z", deadletter.MalformedCreatedAt),
		"made long ago": with(queue.DefaultCreatedAtAttribute,
			"0001-01-01T00:00:01Z", deadletter.OlderThanWindow),
		"made at the end of time":        with(queue.DefaultCreatedAtAttribute, "9999-12-31T23:59:59Z", ""),
		"a forged dead letter":           with("Claimonce-Sent", "soon", deadletter.MalformedBody),
		"a dead letter never sent":       with("Claimonce-Sent", "0001-01-01T00:00:00.000Z", deadletter.MalformedBody),
		"no JSON":                        body("refund N please"),
		"half of it":                     body(`{"n":N`),
		"more than it":                   body(`{"n":N}{"n":N}`),
		"a member twice":                 body(`{"n":N,"n":1}`),
		"half a character":               body(`{"n":N,"x":"\ud83d"}`),
		"another type":                   body(`{"n":"N"}`),
		"a number beyond int":            body(`{"n":1e400}`),
		"1e999999999":                    body(`{"n":N,"x":1e999999999}`),
		"1e-99999999999999999999":        body(`{"n":N,"x":1e-99999999999999999999}`),
		"too deep":                       body(`{"n":N,"x":` + deep(129) + `}`),
		"deeper than any stack":          body(strings.Repeat(`[`, 200_000)),
		"deeper than any stack, objects": body(strings.Repeat(`{"a":`, 100_000)),
		"a member of many":               body(`{"n":N,` + strings.Repeat(`"a":1,`, 20_000) + `"b":2}`),
		"a hundred thousand quotes":      body(strings.Repeat(`\"`, 50_000)),
	}
}

// reusedKeySpan is the length of each run of consecutive messages within which the "key reused" messages share a key.
const reusedKeySpan = 200

func deep(levels int) string {
	return strings.Repeat("[", levels-1) + strings.Repeat("]", levels-1)
}

func (s *input) setKey(key string) { s.key, s.attrs[0].Value = key, []byte(key) }

// fill adds attributes until the message has n of them.
func (s *input) fill(n int, value string) {
	for i := len(s.attrs); i < n; i++ {
		s.attrs = append(s.attrs, text(fmt.Sprint("Another-", i), value))
	}
}

// generateInputs generates the messages for a test. Every eighth is a plain valid message, and the rest cycle through
// the common kinds and the transport-specific kinds in own, some of which are valid too.
func generateInputs(messages int, own map[string]func(*input, int)) []input {
	all := kinds()
	maps.Copy(all, own)
	names := slices.Sorted(maps.Keys(all))
	shots := make([]input, messages)
	for n := range shots {
		shots[n] = good(n)
		if n%8 > 0 {
			name := names[(n-n/8-1)%len(names)]
			shots[n].kind = name
			all[name](&shots[n], n)
		}
	}
	return shots
}

// rarely applies kind to only one message in ten and leaves the rest valid. It is used for large messages, which stay
// in the server's memory.
func rarely(kind func(*input, int)) func(*input, int) {
	times := 0
	return func(s *input, n int) {
		if times++; times%10 == 1 {
			kind(s, n)
		}
	}
}
