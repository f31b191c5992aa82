package payloadhash

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/claimonce/claimonce/dedupe/fingerprint"
)

// Request is the input from which a digest is computed. The Digester does not retain it.
type Request struct {
	Tenant    string
	Operation string // the application-defined operation name
	Method    string // HTTP only; hashed as is
	Path      string // HTTP only; hashed as is
	Body      []byte // a nil body, an empty body and JSON null all have different digests
}

// Digester computes request digests. A digest is stored with an idempotency key to distinguish a true duplicate from a
// different request that reuses the key. Each digest is prefixed with a scheme that identifies the settings used to
// compute it, so existing records can still be compared after the settings change, provided that Config.Previous lists
// the old ones. A Digester is immutable and safe for concurrent use.
type Digester struct {
	current  *compiledConfig
	byScheme map[string]*compiledConfig // includes both the current and the previous configs
}

// compiledConfig is a validated and compiled [fingerprint.Config]. Every digest it produces is prefixed with its
// scheme.
type compiledConfig struct {
	scheme      string
	hashesBytes bool            // hash the raw body instead of parsing it as JSON
	fallback    *compiledConfig // used for non-JSON bodies; nil if Volatile or Select is set
	newHash     func() hash.Hash
	volatile    *jsonPointerNode // nil if no fields are excluded
	selectPath  []string         // empty to select the whole body
	scratchPool sync.Pool        // holds *scratchBuffers
}

// New returns a Digester configured by cfg. It does not retain cfg's slices. If cfg is invalid, the error lists every
// problem, including those in cfg.Previous.
func New(cfg fingerprint.Config) (*Digester, error) {
	d := &Digester{byScheme: map[string]*compiledConfig{}}
	var problems []error
	d.current = d.addConfig(cfg, "config.", &problems)
	if len(problems) > 0 {
		return nil, fmt.Errorf("fingerprint: %w", errors.Join(problems...))
	}
	return d, nil
}

func (d *Digester) addConfig(cfg fingerprint.Config, prefix string, problems *[]error) *compiledConfig {
	c, err := compileConfig(cfg, prefix)
	if err != nil {
		*problems = append(*problems, err)
	} else if d.byScheme[c.scheme] == nil { // the first config wins, so the current one takes precedence
		d.byScheme[c.scheme] = c
		if c.fallback != nil {
			d.byScheme[c.fallback.scheme] = c.fallback
		}
	}
	// Also register the config without Volatile, because most applications already have records by the time they
	// discover that they need it.
	if err == nil && len(cfg.Volatile) > 0 {
		d.addConfig(fingerprint.Config{Select: cfg.Select, Secret: cfg.Secret, Version: cfg.Version}, prefix, problems)
	}
	for i, previous := range cfg.Previous {
		d.addConfig(previous, fmt.Sprintf("%sPrevious[%d].", prefix, i), problems)
	}
	return c
}

// Scheme returns the scheme of the digests that [Digester.Digest] produces. A scheme never contains a colon.
func (d *Digester) Scheme() string { return d.current.scheme }

// Digest returns the digest of a request with a JSON body, using the current settings. Any error is a
// [*MalformedBodyError], which means that the body is invalid and retrying will not help.
func (d *Digester) Digest(r Request) (string, error) { return d.current.digest(r) }

// DigestAnyBody is like [Digester.Digest], but falls back to hashing the raw bytes if Digest rejects the body. It
// attempts a full parse first, because the start of a Protobuf message can look like JSON. Raw bytes have their own
// scheme, so their digest never equals that of a JSON value.
//
// There is no fallback if Volatile or Select is set, because those settings can be applied only to JSON.
func (d *Digester) DigestAnyBody(r Request) (string, error) {
	digest, err := d.current.digest(r)
	if err != nil && d.current.fallback != nil {
		return d.current.fallback.digest(r)
	}
	return digest, err
}

// DigestWithScheme returns the request's digest using the current or previous settings identified by scheme. Use it to
// compare a request with a stored digest. Any error wraps [ErrUnknownScheme] or is a [*MalformedBodyError].
func (d *Digester) DigestWithScheme(scheme string, r Request) (string, error) {
	c, ok := d.byScheme[scheme]
	if !ok {
		return "", fmt.Errorf("%w %.64q: add that scheme's settings to Config.Previous", ErrUnknownScheme, scheme)
	}
	return c.digest(r)
}

func (c *compiledConfig) digest(req Request) (string, error) {
	s := c.getScratch()
	defer c.putScratch(s)
	content, err := c.canonicalBody(req.Body, s)
	if err != nil {
		return "", err
	}
	head := s.header[:0]
	for _, field := range [...]string{hashDomain, c.scheme, req.Tenant, req.Operation, req.Method, req.Path} {
		head = appendLengthPrefixed(head, field)
	}
	if req.Body == nil {
		head = append(head, 0)
	} else {
		head = appendLength(append(head, 1), len(content))
	}
	s.hash.Write(head)
	s.hash.Write(content)
	text := append(make([]byte, 0, 96), c.scheme...)
	return string(base64.RawURLEncoding.AppendEncode(append(text, ':'), s.hash.Sum(head[:0]))), nil
}

func (c *compiledConfig) canonicalBody(body []byte, s *scratchBuffers) ([]byte, error) {
	switch {
	case c.hashesBytes:
		return body, nil
	case len(body) > maxJSONBytes:
		return nil, &MalformedBodyError{Offset: maxJSONBytes, Reason: reasonTooLarge}
	case len(body) > 0:
		return canonicalize(body, c, s)
	case len(c.selectPath) > 0:
		return nil, &MalformedBodyError{Offset: -1, Reason: reasonSelectWithoutBody}
	}
	return nil, nil
}

const (
	maxDepth     = 128      // The parser recurses, so this limit keeps the stack small.
	maxJSONBytes = 16 << 20 // The parser's memory use is a multiple of the body size.

	minSecretBytes   = 16
	maxVersionLength = 32
)

// compileConfig validates and compiles c, ignoring c.Previous, and reports all problems at once. Field names in errors
// begin with prefix, as in config.Previous[0].Select.
func compileConfig(c fingerprint.Config, prefix string) (*compiledConfig, error) {
	var problems []error
	report := func(field string, err error) {
		if err != nil {
			problems = append(problems, fmt.Errorf("%s%s: %w", prefix, field, err))
		}
	}
	report("Secret", checkSecret(c.Secret))
	report("Version", checkVersion(c.Version))
	selected, err := parseSelectPointer(c.Select)
	report("Select", err)
	var volatile *jsonPointerNode
	for i, pointer := range c.Volatile {
		tokens, err := parseVolatilePointer(pointer, selected)
		report(fmt.Sprintf("Volatile[%d]", i), err)
		volatile = volatile.insert(tokens)
	}
	if len(problems) > 0 {
		return nil, errors.Join(problems...)
	}
	compiled := &compiledConfig{
		scheme: schemeFor(c, jsonScheme), newHash: newHashFunc(c.Secret), volatile: volatile, selectPath: selected,
	}
	if len(c.Volatile) == 0 && c.Select == "" {
		compiled.fallback = &compiledConfig{
			scheme: schemeFor(c, bytesScheme), newHash: compiled.newHash, hashesBytes: true,
		}
	}
	return compiled, nil
}

func checkSecret(secret []byte) error {
	// Reject an empty but non-nil secret too, since it most likely comes from an unset variable.
	if secret != nil && len(secret) < minSecretBytes {
		return fmt.Errorf("has %d bytes; use at least %d random bytes, or nil to disable", len(secret), minSecretBytes)
	}
	return nil
}

func checkVersion(version string) error {
	if len(version) > maxVersionLength {
		return fmt.Errorf("has %d characters; use at most %d", len(version), maxVersionLength)
	}
	for i := range len(version) {
		switch c := version[i]; {
		case 'a' <= c && c <= 'z', 'A' <= c && c <= 'Z', '0' <= c && c <= '9', c == '_', c == '-':
		default:
			return fmt.Errorf("is %q; use only A-Z a-z 0-9 _ -", version)
		}
	}
	return nil
}

const (
	algorithmVersion = "1"
	jsonScheme       = algorithmVersion + "j"
	bytesScheme      = algorithmVersion + "r"
	hashDomain       = "claimonce/fingerprint"
	tagDomain        = "claimonce/fingerprint/rules"
	tagBytes         = 6
	digestSize       = 43
)

// SchemeOf returns the scheme of a stored digest, for use with [Digester.DigestWithScheme]. If the string is not a
// digest, it returns "", which DigestWithScheme rejects.
func SchemeOf(digest string) string {
	scheme, sum, ok := strings.Cut(digest, ":")
	if !ok || len(sum) != digestSize {
		return ""
	}
	return scheme
}

// IsHMAC reports whether a digest was computed with a secret. Log or export only such digests, because without a secret
// an attacker can recover the request by hashing likely candidates.
func IsHMAC(digest string) bool {
	return strings.HasPrefix(digest, jsonScheme+"h-") || strings.HasPrefix(digest, bytesScheme+"h-")
}

// schemeFor returns the scheme that identifies c's settings. base is either jsonScheme or bytesScheme.
func schemeFor(c fingerprint.Config, base string) string {
	s := base
	if c.Secret != nil {
		s += "h"
	}
	if len(c.Volatile) > 0 || c.Select != "" || c.Secret != nil {
		s += "-" + configHash(c)
	}
	if c.Version != "" {
		s += "." + c.Version
	}
	return s
}

// configHash returns a short hash of c's settings, so that changing them changes the scheme even if the application
// forgets to update Version. A duplicate of an older request is then reported as an unknown scheme rather than mistaken
// for key reuse.
func configHash(c fingerprint.Config) string {
	pointers := slices.Clone(c.Volatile)
	slices.Sort(pointers) // order and duplicates must not affect the hash
	pointers = slices.Compact(pointers)
	text := appendLengthPrefixed(appendLengthPrefixed(nil, tagDomain), c.Select)
	for _, p := range pointers {
		text = appendLengthPrefixed(text, p)
	}
	h := newHashFunc(c.Secret)()
	h.Write(text)
	return base64.RawURLEncoding.EncodeToString(h.Sum(nil)[:tagBytes])
}

// newHashFunc returns a constructor for SHA-256, or for HMAC-SHA-256 if secret is set. The secret is captured in a
// closure so that printing a Digester does not reveal it.
func newHashFunc(secret []byte) func() hash.Hash {
	if secret == nil {
		return sha256.New
	}
	key := slices.Clone(secret)
	return func() hash.Hash { return hmac.New(sha256.New, key) }
}

// appendLengthPrefixed appends field preceded by its length, so that ("ab", "c") and ("a", "bc") encode differently.
func appendLengthPrefixed(b []byte, field string) []byte {
	return append(appendLength(b, len(field)), field...)
}

func appendLength(b []byte, n int) []byte {
	return binary.BigEndian.AppendUint64(b, uint64(n)) //nolint:gosec // a length is never negative
}

// ErrUnknownScheme is returned by [Digester.DigestWithScheme] if the scheme matches neither the current settings nor
// any previous ones. It does not indicate whether the request is a duplicate.
var ErrUnknownScheme = errors.New("fingerprint: unknown scheme")

// MalformedBodyError describes where and why a body was rejected. Its message is safe to log because it never includes
// values or member names from the body.
type MalformedBodyError struct {
	Offset int    // bytes from the start of the body, or -1 if no position applies
	Reason string // one of a fixed set of messages
}

// Error implements error.
func (e *MalformedBodyError) Error() string {
	if e.Offset < 0 {
		return fingerprint.ErrMalformed.Error() + ": " + e.Reason
	}
	return fingerprint.ErrMalformed.Error() + " at byte " + strconv.Itoa(e.Offset) + ": " + e.Reason
}

// Unwrap returns [fingerprint.ErrMalformed].
func (e *MalformedBodyError) Unwrap() error { return fingerprint.ErrMalformed }

const (
	reasonBOM               = "byte order mark; send JSON without one"
	reasonUnexpectedEnd     = "ends in the middle of a value"
	reasonTrailingData      = "data after the JSON value"
	reasonExpectedValue     = "not a JSON value"
	reasonExpectedName      = "expected a member name in double quotes"
	reasonExpectedColon     = "expected a colon after a member name"
	reasonExpectedObjectEnd = "expected a comma or the end of the object"
	reasonExpectedArrayEnd  = "expected a comma or the end of the array"
	reasonDuplicate         = "member name occurs twice in one object"
	reasonCaseCollision     = "two member names differ only in case; rename one, or list their object in Volatile"
	reasonUTF8              = "invalid UTF-8"
	reasonControlChar       = "unescaped control character in a string"
	reasonEscape            = "invalid escape in a string"
	reasonSurrogate         = "escape is half of a surrogate pair"
	reasonNumber            = "invalid number"
	reasonExponent          = "number has an exponent beyond ±1,000"
	reasonTooDeep           = "nested deeper than 128 levels"
	reasonTooLarge          = "JSON larger than 16 MiB"
	reasonSelectNotFound    = "Select matches nothing"
	reasonAllVolatile       = "Volatile leaves nothing to compare"
	reasonSelectWithoutBody = "Select matches nothing: there is no body"
)
