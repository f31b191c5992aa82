// Package keyescape turns external ids, such as a field of a message's body, into valid idempotency keys and tenants,
// whose alphabet and length are limited. Different ids never give the same text, or one operation would be skipped as
// the duplicate of another. The exception is that [SanitizeOutboxKey] leaves its own results as they are.
//
// Stored records depend on this encoding, so it must never change.
package keyescape

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/claimonce/claimonce/internal/stdext/jsondecode"
	"github.com/claimonce/claimonce/store"
)

// ExtraCharacters are what an encoded key may hold beside the usual alphabet.
const ExtraCharacters = "/@+=%,~"

// EncodeKey encodes an id of one or more parts. An id that is a valid key already stays as it is.
func EncodeKey(parts ...string) string {
	escaped := make([]string, len(parts))
	for i, part := range parts {
		escaped[i] = percentEncode(part, func(r rune) bool {
			return isDefaultKeyChar(r) || strings.ContainsRune("/@+=", r)
		})
	}
	return truncateWithDigest(strings.Join(escaped, ","), store.MaxKeyLength)
}

// escapePattern matches what [EncodeKey] and [EncodeTenant] put into a text: an escaped byte,
// or the digest at the end of a long one.
// The cut before a digest may leave half an escape.
var escapePattern = regexp.MustCompile(`%[0-9A-F]{2}|(%[0-9A-F]?)?~[\w-]{43}$`)

// StripEscapes returns a key or a tenant without its escapes and its digest.
func StripEscapes(text string) string { return escapePattern.ReplaceAllString(text, "") }

// MayBeEncoded reports whether [EncodeKey] can have made a key's id.
func MayBeEncoded(key store.Key) bool {
	return key.Validate(ExtraCharacters) == nil && !strings.ContainsAny(StripEscapes(key.ID), "%~")
}

// digestPrefix stands before the digest at the end of a key that [SanitizeOutboxKey] has respelled.
const digestPrefix = ".sha256-"

// SanitizeOutboxKey spells the key of an outbox message so that its receiver accepts it. A key that is valid with the
// extra characters stays as it is. Any other gets _ for each unusual character, and ends in a digest of the whole id.
//
// A respelled key is valid, so it stays the same at each further hop. Otherwise a worker that gets both a message and
// a forwarder's copy would run twice. Two ids therefore collide only if one of them spells out the other's digest.
func SanitizeOutboxKey(id, extra string) string {
	if (store.Key{Operation: "any", ID: id}).Validate(extra) == nil {
		return id
	}
	end := digestPrefix + digest(id)
	readable := strings.Map(func(r rune) rune {
		if isDefaultKeyChar(r) {
			return r
		}
		return '_'
	}, id)
	return readable[:min(len(readable), store.MaxKeyLength-len(end))] + end
}

// isDefaultKeyChar reports whether every worker accepts r in a key.
func isDefaultKeyChar(r rune) bool {
	return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune(".:_-", r)
}

// EncodeTenant encodes a tenant, which may hold more characters than a key.
func EncodeTenant(name string) string {
	// The ranges are fixed, because the tables of package unicode change with Go's version.
	return truncateWithDigest(percentEncode(name, func(r rune) bool {
		return r >= ' ' && r < '~' && r != '%' || r >= 0xC0 && r < 0x600 || r >= 0x3040 && r < 0xD7A4
	}), store.MaxScopeLength)
}

// percentEncode writes each byte of the other characters as %XX.
func percentEncode(s string, keep func(rune) bool) string {
	var out strings.Builder
	for len(s) > 0 {
		r, size := utf8.DecodeRuneInString(s)
		if keep(r) {
			out.WriteString(s[:size])
		} else {
			size = 1
			fmt.Fprintf(&out, "%%%02X", s[0])
		}
		s = s[size:]
	}
	return out.String()
}

// truncateWithDigest replaces the end of a long text by a tilde and the SHA-256 of the whole.
// No other text holds a tilde.
func truncateWithDigest(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	end := "~" + digest(s)
	return strings.ToValidUTF8(s[:limit-len(end)], "") + end
}

func digest(s string) string {
	sum := sha256.Sum256([]byte(s))
	return base64.RawURLEncoding.EncodeToString(sum[:])
}

// FromJSONFields returns a function that makes a key of the fields that the JSON Pointers name.
func FromJSONFields(pointers []string) (func(body []byte) (string, error), error) {
	if len(pointers) == 0 {
		return nil, errors.New("there is no pointer; name a field, as in /order/id")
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
		}
		return EncodeKey(parts...), nil
	}, nil
}
