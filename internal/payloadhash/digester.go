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

// Request is the input of a digest. The Digester does not retain it.
type Request struct {
	Tenant    string
	Operation string // the application's name of the operation
	Method    string // HTTP only; hashed as is
	Path      string // HTTP only; hashed as is
	Body      []byte // nil, empty and the text null are three different requests
}

// Digester turns requests into digests. A digest is stored with an idempotency key, to tell a true duplicate from a
// different request that reuses the key. Its prefix, the scheme, names the settings that made it, so old records stay
// comparable after a change if Config.Previous lists their settings. A Digester is immutable and safe for concurrent
// use.
type Digester struct {
	current  *compiledConfig
	byScheme map[string]*compiledConfig // current and previous ones, by scheme
}

// compiledConfig is one [fingerprint.Config], checked and compiled. Its scheme begins each digest that it makes.
type compiledConfig struct {
	scheme      string
	hashesBytes bool            // The body is not read as JSON.
	fallback    *compiledConfig // for a body that is not JSON; nil if Volatile or Select needs its members
	newHash     func() hash.Hash
	volatile    *jsonPointerNode // nil if nothing is left out
	selectPath  []string         // no tokens: the whole body
	scratchPool sync.Pool        // of *scratchBuffers
}

// New returns a Digester for the rules of cfg. It retains none of cfg's slices. Its error lists all problems, including
// those in Previous.
func New(cfg fingerprint.Config) (*Digester, error) {
	d := &Digester{byScheme: map[string]*compiledConfig{}}
	var problems []error
	d.current = d.addConfig(cfg, "config.", &problems)
	if len(problems) > 0 {
		return nil, fmt.Errorf("fingerprint: %w", errors.Join(problems...))
	}
	return d, nil
}

func (d *Digester) addConfig(cfg fingerprint.Config, where string, problems *[]error) *compiledConfig {
	r, err := compileConfig(cfg, where)
	if err != nil {
		*problems = append(*problems, err)
	} else if d.byScheme[r.scheme] == nil { // the first one wins: current rules come before previous ones
		d.byScheme[r.scheme] = r
		if r.fallback != nil {
			d.byScheme[r.fallback.scheme] = r.fallback
		}
	}
	// Most applications learn that they need Volatile when they already have records.
	if err == nil && len(cfg.Volatile) > 0 {
		d.addConfig(fingerprint.Config{Select: cfg.Select, Secret: cfg.Secret, Version: cfg.Version}, where, problems)
	}
	for i, previous := range cfg.Previous {
		d.addConfig(previous, fmt.Sprintf("%sPrevious[%d].", where, i), problems)
	}
	return r
}

// Scheme returns the scheme of the digests that [Digester.Digest] makes. It
// contains no colon.
func (d *Digester) Scheme() string { return d.current.scheme }

// Digest returns the digest of a request with a JSON body, by the current rules. The error is an
// [*MalformedBodyError]: the body is at fault, and a retry cannot help.
func (d *Digester) Digest(r Request) (string, error) { return d.current.digest(r) }

// DigestAnyBody is [Digester.Digest], but hashes the bytes of a body that Digest rejects. Only a full parse can tell,
// because a Protobuf message may begin like JSON. Bytes have their own scheme, so their digest never equals that of a
// JSON value.
//
// With Volatile or Select it rejects the same bodies as Digest, because bytes have no members to leave out.
func (d *Digester) DigestAnyBody(r Request) (string, error) {
	digest, err := d.current.digest(r)
	if err != nil && d.current.fallback != nil {
		return d.current.fallback.digest(r)
	}
	return digest, err
}

// DigestWithScheme returns the request's digest under the current or previous rules that scheme names. Use it to
// compare a request with a stored digest. The error is [ErrUnknownScheme] or an [*MalformedBodyError].
func (d *Digester) DigestWithScheme(scheme string, r Request) (string, error) {
	known, ok := d.byScheme[scheme]
	if !ok {
		return "", fmt.Errorf("%w %.64q: add the rules it was made by to Config.Previous", ErrUnknownScheme, scheme)
	}
	return known.digest(r)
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
	maxJSONBytes = 16 << 20 // The parser needs a multiple of this in memory.

	minSecretBytes   = 16
	maxVersionLength = 32
)

// compileConfig checks everything except Previous, and reports all problems at once. It prefixes field names with
// where, as in config.Previous[0].Select.
func compileConfig(c fingerprint.Config, where string) (*compiledConfig, error) {
	var problems []error
	report := func(field string, err error) {
		if err != nil {
			problems = append(problems, fmt.Errorf("%s%s: %w", where, field, err))
		}
	}
	report("Secret", checkSecret(c.Secret))
	report("Version", checkVersion(c.Version))
	selected, err := parseSelectPointer(c.Select)
	report("Select", err)
	var volatile *jsonPointerNode
	for i, pointer := range c.Volatile {
		tokens, err := parseVolatilePointers(pointer, selected)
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
	// An empty secret is most likely a variable that was not set.
	if secret != nil && len(secret) < minSecretBytes {
		return fmt.Errorf("has %d bytes; use at least %d random ones, or nil for none", len(secret), minSecretBytes)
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

// SchemeOf returns a stored digest's scheme, for use with [Digester.DigestWithScheme]. It returns "" for a string that
// is not a digest, and DigestWithScheme rejects that.
func SchemeOf(digest string) string {
	scheme, sum, ok := strings.Cut(digest, ":")
	if !ok || len(sum) != digestSize {
		return ""
	}
	return scheme
}

// IsHMAC reports whether a digest was made with a secret. Log or export only such digests. Any other can reveal
// its request to somebody who tries all likely requests.
func IsHMAC(digest string) bool {
	return strings.HasPrefix(digest, jsonScheme+"h-") || strings.HasPrefix(digest, bytesScheme+"h-")
}

// schemeFor adds the settings of c to base, which is jsonScheme or bytesScheme.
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

// configHash gives different rules different schemes, even if the application forgot to change Version. Older records
// then have an unknown scheme instead of looking like key reuse.
func configHash(c fingerprint.Config) string {
	pointers := slices.Clone(c.Volatile)
	slices.Sort(pointers) // their order and repetition mean nothing
	pointers = slices.Compact(pointers)
	text := appendLengthPrefixed(appendLengthPrefixed(nil, tagDomain), c.Select)
	for _, p := range pointers {
		text = appendLengthPrefixed(text, p)
	}
	h := newHashFunc(c.Secret)()
	h.Write(text)
	return base64.RawURLEncoding.EncodeToString(h.Sum(nil)[:tagBytes])
}

// newHashFunc keeps the secret inside a function value, where printing a Digester
// does not show it.
func newHashFunc(secret []byte) func() hash.Hash {
	if secret == nil {
		return sha256.New
	}
	own := slices.Clone(secret)
	return func() hash.Hash { return hmac.New(sha256.New, own) }
}

// appendLengthPrefixed puts the length first, so that ("ab", "c") and ("a", "bc") are
// different bytes.
func appendLengthPrefixed(b []byte, field string) []byte {
	return append(appendLength(b, len(field)), field...)
}

func appendLength(b []byte, n int) []byte {
	return binary.BigEndian.AppendUint64(b, uint64(n)) //nolint:gosec // no length is negative
}

// ErrUnknownScheme is returned by [Digester.DigestWithScheme] for a scheme that is neither current nor previous. It
// says nothing about the request.
var ErrUnknownScheme = errors.New("fingerprint: unknown scheme")

// MalformedBodyError says where and why a body was rejected. Its text never contains anything
// taken from the body, neither values nor member names, so it may be logged.
type MalformedBodyError struct {
	Offset int    // bytes from the start of the body, or -1 if no position applies
	Reason string // one of a fixed set of texts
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
	reasonControlChar       = "control character that is not escaped in a string"
	reasonEscape            = "invalid escape in a string"
	reasonSurrogate         = "escape is half of a surrogate pair"
	reasonNumber            = "invalid number"
	reasonExponent          = "number beyond ten to the power of ±1,000"
	reasonTooDeep           = "nested deeper than 128 levels"
	reasonTooLarge          = "JSON larger than 16 MiB"
	reasonSelectNotFound    = "Select matches nothing"
	reasonAllVolatile       = "Volatile leaves nothing to compare"
	reasonSelectWithoutBody = "Select matches nothing: there is no body"
)
