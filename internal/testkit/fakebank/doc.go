// Package fakebank implements a fake payment provider for examples and tests. It consists of an HTTP server,
// [Provider], and a [Client].
//
// Keywords in a payment's reference trigger realistic failures; see [Payment]. The provider's on-disk journal survives
// a crash, so tests can count the payments actually made, regardless of what a worker recorded.
//
// A test that needs neither HTTP nor these faults calls [Provider.Pay] directly.
package fakebank

import (
	"encoding/json"
	"fmt"
	"time"
)

// KeyBehavior determines how a provider handles idempotency keys.
type KeyBehavior string

// The supported ways of handling idempotency keys.
const (
	IgnoresKeys KeyBehavior = "plain"   // does not deduplicate, but can look up payments by key
	HonorsKeys  KeyBehavior = "honors"  // replays the first response for a key, even if it was a decline
	ForgetsKeys KeyBehavior = "forgets" // like HonorsKeys, but keys expire after Config.KeyTTL
	VoidsKeys   KeyBehavior = "voids"   // like HonorsKeys, and can also void a key to block future payments
)

// ParseKeyBehavior parses a command-line flag value into a KeyBehavior.
func ParseKeyBehavior(s string) (KeyBehavior, error) {
	switch k := KeyBehavior(s); k {
	case IgnoresKeys, HonorsKeys, ForgetsKeys, VoidsKeys:
		return k, nil
	}
	return "", fmt.Errorf("unknown provider kind %q; use plain, honors, forgets or voids", s)
}

// A Payment is a payment request. The following keywords in its reference inject faults:
//
//	down      the first two requests fail with a 503 and have no effect
//	lost      the first request is lost in transit and gets no response
//	timeout   the payment is made, but the client times out before the response arrives
//	late      the first request arrives after the client's timeout and is paid, unless its key was voided meanwhile
//	poor      the first request is declined; a retry succeeds if its key is new, ignored or expired
//	declined  every request is declined
type Payment struct {
	Key       string      `json:"key"`       // the idempotency key that the provider sees
	Operation string      `json:"operation"` // the caller's operation key, for finding the payment later
	Reference string      `json:"reference"` // identifies what is being paid for
	Amount    json.Number `json:"amount"`    // not a float64, to avoid rounding errors
	Currency  string      `json:"currency"`
}

// A Receipt describes a successful payment.
type Receipt struct {
	ID      string    `json:"id"`
	PaidAt  time.Time `json:"paid_at"`
	Payment `json:"payment"`
}
