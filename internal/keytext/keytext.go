// Package keytext turns other people's ids into keys and tenants. Different ids never give the same text,
// except that [Outgoing] leaves its own results as they are.
//
// Stored records depend on this encoding, so it must never change.
package keytext

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"

	"github.com/claimonce/claimonce/internal/jsonvalue"
	"github.com/claimonce/claimonce/store"
)

// Characters are what an encoded key may hold beside the usual alphabet.
const Characters = "/@+=%,~"

// Key encodes an id of one or more parts. An id that is a valid key already stays as it is.
func Key(parts ...string) string {
	escaped := make([]string, len(parts))
	for i, part := range parts {
		escaped[i] = escape(part, func(r rune) bool { return isUsual(r) || strings.ContainsRune("/@+=", r) })
	}
	return shorten(strings.Join(escaped, ","), store.MaxKeyLength)
}

// respelled matches what [Key] and [Tenant] put into a text: an escaped byte, or the digest at the end of a long one.
// The cut before a digest may leave half an escape.
var respelled = regexp.MustCompile(`%[0-9A-F]{2}|(%[0-9A-F]?)?~[\w-]{43}$`)

// Literal returns a key or a tenant without its escapes and its digest.
func Literal(text string) string { return respelled.ReplaceAllString(text, "") }

// MayBeEncoded reports whether [Key] can have made a key's id.
func MayBeEncoded(key store.Key) bool {
	return key.Validate(Characters) == nil && !strings.ContainsAny(Literal(key.ID), "%~")
}

// digestMark stands before the digest at the end of a key that [Outgoing] has respelled.
const digestMark = ".sha256-"

// Outgoing spells the key of an outgoing message so that its receiver accepts it. A key that is valid with the extra
// characters stays as it is. Any other gets _ for each unusual character, and ends in a digest of the whole id.
//
// A respelled key is valid, so it stays the same at each further hop. Otherwise a worker that gets both a message and
// a forwarder's copy would run twice. Two ids therefore meet only if one of them spells out the other's digest.
func Outgoing(id, extra string) string {
	if (store.Key{Operation: "any", ID: id}).Validate(extra) == nil {
		return id
	}
	end := digestMark + digest(id)
	readable := strings.Map(func(r rune) rune {
		if isUsual(r) {
			return r
		}
		return '_'
	}, id)
	return readable[:min(len(readable), store.MaxKeyLength-len(end))] + end
}

// isUsual reports whether every worker accepts r in a key.
func isUsual(r rune) bool {
	return r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' || strings.ContainsRune(".:_-", r)
}

// Tenant encodes a tenant, which may hold more characters than a key.
func Tenant(name string) string {
	// The ranges are fixed, because the tables of package unicode change with Go's version.
	return shorten(escape(name, func(r rune) bool {
		return r >= ' ' && r < '~' && r != '%' || r >= 0xC0 && r < 0x600 || r >= 0x3040 && r < 0xD7A4
	}), store.MaxScopeLength)
}

// escape writes each byte of the other characters as %XX.
func escape(s string, keep func(rune) bool) string {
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

// shorten replaces the end of a long text by a tilde and the SHA-256 of the whole. No other text holds a tilde.
func shorten(s string, limit int) string {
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

// Fields returns a function that makes a key of the fields that the JSON Pointers name.
func Fields(pointers []string) (func(body []byte) (string, error), error) {
	if len(pointers) == 0 {
		return nil, errors.New("there is no pointer; name a field, as in /order/id")
	}
	fields := make([]jsonvalue.Field, len(pointers))
	for i, pointer := range pointers {
		var err error
		fields[i], err = jsonvalue.NewField(pointer)
		if err != nil {
			return nil, err
		}
	}
	return func(body []byte) (_ string, err error) {
		parts := make([]string, len(fields))
		for i, field := range fields {
			parts[i], err = field.Read(body)
			if err != nil {
				return "", err
			}
		}
		return Key(parts...), nil
	}, nil
}
