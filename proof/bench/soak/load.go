package soak

import (
	"fmt"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
)

// A Request is what each message asks for.
type Request struct {
	Number int    `json:"number"`
	Do     string `json:"do,omitempty"`
}

// What a request can ask for, so that each path through the worker is walked all the time.
const (
	doRefuse  = "refuse"  // the first attempt fails before any effect
	doDecline = "decline" // fails for good, and is dead-lettered
	doLarge   = "large"   // has a result of several write units
)

// A message is part of the load. Even numbers go to the queue, odd ones to the topic. On each, ten in a hundred are
// sent twice, one is refused once, one is declined, one has a large result and one has no key.
type message struct {
	request Request
	key     string // "" for none
	copies  int
}

func (m message) body() string {
	return fmt.Sprintf(`{"number":%d,"do":%q}`, m.request.Number, m.request.Do)
}

func load(n int) message {
	m := message{request: Request{Number: n}, key: fmt.Sprintf("0194f6a0-0000-4000-8000-%012d", n), copies: 1}
	switch k := n / 2 % 100; {
	case k == 0:
		m.request.Do = doRefuse
	case k == 1:
		m.request.Do = doDecline
	case k == 2:
		m.request.Do = doLarge
	case k == 3:
		m.key = ""
	case k >= 90:
		m.copies = 2
	}
	return m
}

// effective: it takes effect, once.
func (m message) effective() bool { return m.key != "" && m.request.Do != doDecline }

// handle is what both handlers do. The error is nil where the operation took effect.
func handle(op *dedupe.Operation, r Request) (string, error) {
	switch {
	case r.Do == doDecline:
		return "", dedupe.Permanent(fmt.Errorf("request %d is declined", r.Number))
	case r.Do == doRefuse && op.Attempt() == 1:
		return "", dedupe.NotCommitted(fmt.Errorf("request %d comes too early", r.Number))
	case r.Do == doLarge:
		return strings.Repeat("large ", 1000), nil
	}
	return "done", nil
}
