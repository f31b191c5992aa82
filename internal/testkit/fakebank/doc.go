// Package fakebank is a payment provider for examples and tests: a [Provider] served over HTTP, and its [Client].
//
// A payment's reference can make it fail as real providers do: see [Payment]. Its journal on disk survives a crash, so
// tests can count the real payments whatever a worker has recorded.
//
// A test that needs neither HTTP nor these faults calls [Provider.Pay] directly.
package fakebank

import (
	"encoding/json"
	"fmt"
	"time"
)

// KeyBehavior says what a provider does with idempotency keys.
type KeyBehavior string

// The key behaviors.
const (
	IgnoresKeys KeyBehavior = "plain"   // pays every request; finds payments by key
	HonorsKeys  KeyBehavior = "honors"  // repeats its first response to a key, even a decline
	ForgetsKeys KeyBehavior = "forgets" // the same, for a while
	VoidsKeys   KeyBehavior = "voids"   // the same, forever; and can promise never to execute a key
)

// ParseKeyBehavior parses a key behavior as written in a flag.
func ParseKeyBehavior(s string) (KeyBehavior, error) {
	switch k := KeyBehavior(s); k {
	case IgnoresKeys, HonorsKeys, ForgetsKeys, VoidsKeys:
		return k, nil
	}
	return "", fmt.Errorf("the provider's kind %q is not known; use plain, honors, forgets or voids", s)
}

// A Payment is a request to pay. These words in its reference inject faults:
//
//	down      the first two requests get a 503 before anything happens
//	lost      the first request gets lost on its way, and no response comes
//	timeout   it is paid, and the response takes longer than a client waits
//	late      the first request arrives after the client's timeout and is paid, unless its key was voided meanwhile
//	poor      the first one is declined; the next succeeds, if it comes under another key or keys are not recognized
//	declined  each is declined
type Payment struct {
	Key       string      `json:"key"`       // the idempotency key that the provider sees
	Operation string      `json:"operation"` // the caller's own key, to be found again
	Reference string      `json:"reference"` // what is paid for
	Amount    json.Number `json:"amount"`    // a float64 would round money
	Currency  string      `json:"currency"`
}

// A Receipt is a payment that was made.
type Receipt struct {
	ID      string    `json:"id"`
	PaidAt  time.Time `json:"paid_at"`
	Payment `json:"payment"`
}
