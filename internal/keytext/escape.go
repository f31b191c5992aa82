// Package keytext spells idempotency keys, for the store and for logs.
//
// [Key] and [Tenant] turn any id, such as a field of a message's body, into a valid idempotency key or tenant.
//
// A valid text stays as it is. So an id has one spelling, whether it comes from an attribute, a body, an outbox or an
// operator, and at every further hop. Two ids collide only if one of them spells out the other's digest.
//
// Stored records depend on this encoding, so it must never change.
package keytext

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"

	"github.com/claimonce/claimonce/internal/stdext/jsondecode"
	"github.com/claimonce/claimonce/store"
)

// Key returns the key for an id. An empty id stays empty.
func Key(id string) string {
	if id == "" || (store.Key{Operation: "any", ID: id}).Validate() == nil {
		return id
	}
	return withDigest(id, store.MaxKeyLength)
}

// Tenant returns the tenant for a name. An empty name stays empty.
func Tenant(name string) string {
	if (store.Key{Tenant: name, Operation: "any", ID: "any"}).Validate() == nil {
		return name
	}
	return withDigest(name, store.MaxScopeLength)
}

// withDigest keeps the beginning of a text, with _ for each unusual character, and adds the digest of the whole text.
// The result is valid, so it stays the same at each further hop. Otherwise a worker that gets both a message and a
// forwarder's copy would run twice.
func withDigest(text string, limit int) string {
	sum := sha256.Sum256([]byte(text))
	end := ".sha256-" + base64.RawURLEncoding.EncodeToString(sum[:])
	readable := strings.Map(func(r rune) rune {
		if r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune(".:-", r) {
			return r
		}
		return '_'
	}, text)
	return readable[:min(len(readable), limit-len(end))] + end
}

// EscapeField spells one of several fields so that a comma can join them.
func EscapeField(text string) string {
	return strings.ReplaceAll(strings.ReplaceAll(text, "%", "%25"), ",", "%2C")
}

// FromJSONFields returns a function that makes a key of the fields that the JSON Pointers name.
func FromJSONFields(pointers []string) (func(body []byte) (string, error), error) {
	if len(pointers) == 0 {
		return nil, errors.New("there is no pointer; name a field, as in /order/id")
	}
	if len(pointers) == 1 && pointers[0] == "" { // RFC 6901 names the whole document this way.
		return fromWholeBody, nil
	}
	fields := make([]jsondecode.FieldPointer, len(pointers))
	for i, pointer := range pointers {
		var err error
		fields[i], err = jsondecode.NewFieldPointer(pointer)
		if err != nil {
			return nil, err
		}
	}
	return func(body []byte) (_ string, err error) {
		parts := make([]string, len(fields))
		for i, field := range fields {
			parts[i], err = field.ReadStringOrInteger(body)
			if err != nil {
				return "", err
			}
			if len(fields) > 1 {
				parts[i] = EscapeField(parts[i])
			}
		}
		return Key(strings.Join(parts, ",")), nil
	}, nil
}

// fromWholeBody accepts only JSON. Any other body may be a whole request, and two equal requests would share a key.
func fromWholeBody(body []byte) (string, error) {
	id, err := jsondecode.WholeBody().ReadStringOrInteger(body)
	if errors.Is(err, jsondecode.ErrInvalidJSON) {
		return "", fmt.Errorf("%w; if it is an id in plain text, return it from a KeyFunc", err)
	}
	return Key(id), err
}
