// Package canarymsg is the format of a canary: a test message that shows whether attributes reach the workers.
// Package canary sends it, and package consumer records its result.
package canarymsg

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"math"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/idempotency/engine"
	"github.com/claimonce/claimonce/store"
)

// marker is the first JSON member of a canary's body. It is also the operation name of a canary's record.
const marker = "claimonce-canary"

// A Body repeats the values that the canary's attributes were sent with, so a worker can tell what was lost on the way.
// Its members are in alphabetical order, so the marker stays first if a forwarder sorts them.
type Body struct {
	Token     string `json:"claimonce-canary"`
	CreatedAt string `json:"created-at"`
	Key       string `json:"key"`
	Operation string `json:"operation"`
	Tenant    string `json:"tenant"`
}

// Parse accepts only a body with exactly the members of a canary, each well formed.
// It sees every message, so it rejects ordinary ones by their first bytes.
func Parse(text []byte) (Body, bool) {
	rest, ok := bytes.CutPrefix(text, []byte("{"))
	if !ok || !bytes.HasPrefix(bytes.TrimLeft(rest[:min(len(rest), 128)], " \t\r\n"), []byte(`"`+marker+`"`)) {
		return Body{}, false
	}
	var m map[string]string // A struct would not notice missing or extra members.
	if json.Unmarshal(text, &m) != nil || len(m) != 5 {
		return Body{}, false
	}
	b := Body{Token: m[marker], CreatedAt: m["created-at"], Key: m["key"], Operation: m["operation"]}
	b.Tenant, ok = m["tenant"]
	_, err := time.Parse(time.RFC3339, b.CreatedAt)
	return b, ok && err == nil && isToken(b.Token) && isToken(b.Key) && b.Operation != ""
}

// RecordKey returns the key under which a worker stores its report, for the canary's sender to read. It depends only on
// the body, because attributes may not arrive. In a fan-out, each operation has its own.
// The workers that don't serve the canary's operation share the record of the operation "".
func (b Body) RecordKey(operation string) dedupe.Key {
	sum := sha256.Sum256([]byte(operation))
	return dedupe.Key{Operation: marker, ID: b.Token + "_" + hex.EncodeToString(sum[:8])}
}

// NewToken returns a random value for a Body.
func NewToken() string {
	var b [16]byte
	_, _ = rand.Read(b[:]) // It never fails.
	return base64.RawURLEncoding.EncodeToString(b[:])
}

func isToken(s string) bool {
	b, err := base64.RawURLEncoding.Strict().DecodeString(s)
	return err == nil && len(b) == 16
}

// NewEngine returns the engine that claims and stores the records of canaries. It has no observer and no limit on
// attempts, so that a canary never alerts an operator.
func NewEngine(store store.Store) (*engine.Engine, error) {
	client, err := dedupe.NewClient(store, dedupe.Config{Window: 24 * time.Hour, MaxAttempts: math.MaxInt32})
	if err != nil {
		return nil, err
	}
	e := engine.FromClient(client)
	t := e.Timeouts()
	t.OutcomeTimeout = t.StopTimeout // A worker handles canaries, and they must not delay its stop.
	return e.WithTimeouts(t).WithRecovery(engine.RecoveryPolicyOf(dedupe.AtLeastOnce()))
}
