package digester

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

// Digester turns requests into digests. It is immutable and safe for concurrent
// use.
type Digester struct {
	own   *rules
	known map[string]*rules // own and previous ones, by scheme
}

// rules is one [fingerprint.Config], checked and compiled. Its scheme begins each digest that it makes.
type rules struct {
	scheme   string
	format   fingerprint.Format
	newHash  func() hash.Hash
	volatile *node     // nil if nothing is left out
	selected []string  // no tokens: the whole body
	spare    sync.Pool // of *scratch
}

// New returns a Digester for the rules of cfg. It retains none of cfg's slices. Its error lists all problems, including
// those in Previous.
func New(cfg fingerprint.Config) (*Digester, error) {
	d := &Digester{known: map[string]*rules{}}
	var problems []error
	d.own = d.add(cfg, "config.", &problems)
	if len(problems) > 0 {
		return nil, fmt.Errorf("fingerprint: %w", errors.Join(problems...))
	}
	d.addBothFormats(cfg)
	return d, nil
}

// addBothFormats keeps records readable when only the format changes. A consumer picks the format by the kind of its
// handler, so a Config does not always say which format its records have.
func (d *Digester) addBothFormats(cfg fingerprint.Config) {
	for _, format := range []fingerprint.Format{fingerprint.JSON, fingerprint.Raw} {
		cfg.Format = format
		if r, err := compile(cfg, ""); err == nil && d.known[r.scheme] == nil {
			d.known[r.scheme] = r
		}
	}
	for _, previous := range cfg.Previous {
		d.addBothFormats(previous)
	}
}

func (d *Digester) add(cfg fingerprint.Config, where string, problems *[]error) *rules {
	r, err := compile(cfg, where)
	if err != nil {
		*problems = append(*problems, err)
	} else if d.known[r.scheme] == nil { // the first one wins: current rules come before previous ones
		d.known[r.scheme] = r
	}
	for i, previous := range cfg.Previous {
		d.add(previous, fmt.Sprintf("%sPrevious[%d].", where, i), problems)
	}
	return r
}

// Scheme returns the scheme of the digests that [Digester.Digest] makes. It
// contains no colon.
func (d *Digester) Scheme() string { return d.own.scheme }

// Digest returns the request's digest by the current rules. The error is an
// [*Error]: the body is at fault, and a retry cannot help.
func (d *Digester) Digest(r Request) (string, error) { return d.own.digest(r) }

// DigestAs returns the request's digest under the current or previous rules that scheme names. Use it to compare a
// request with a stored digest. The error is [ErrUnknownScheme] or an [*Error].
func (d *Digester) DigestAs(scheme string, r Request) (string, error) {
	known, ok := d.known[scheme]
	if !ok {
		return "", fmt.Errorf("%w %.64q: add the rules it was made by to Config.Previous", ErrUnknownScheme, scheme)
	}
	return known.digest(r)
}

func (r *rules) digest(req Request) (string, error) {
	s := r.scratch()
	defer r.putBack(s)
	content, err := r.content(req.Body, s)
	if err != nil {
		return "", err
	}
	head := s.head[:0]
	for _, field := range [...]string{domain, r.scheme, req.Tenant, req.Operation, req.Method, req.Path} {
		head = appendField(head, field)
	}
	if req.Body == nil {
		head = append(head, 0)
	} else {
		head = appendSize(append(head, 1), len(content))
	}
	s.hash.Write(head)
	s.hash.Write(content)
	text := append(make([]byte, 0, 96), r.scheme...)
	return string(base64.RawURLEncoding.AppendEncode(append(text, ':'), s.hash.Sum(head[:0]))), nil
}

func (r *rules) content(body []byte, s *scratch) ([]byte, error) {
	switch {
	case r.format == fingerprint.Raw:
		return body, nil
	case len(body) > maxJSON:
		return nil, &Error{Offset: maxJSON, Reason: reasonSize}
	case len(body) > 0:
		return canonical(body, r, s)
	case len(r.selected) > 0:
		return nil, &Error{Offset: -1, Reason: reasonSelectBody}
	}
	return nil, nil
}

const (
	maxDepth = 128      // The parser recurses, so this limit keeps the stack small.
	maxJSON  = 16 << 20 // The parser needs a multiple of this in memory.

	minSecret  = 16
	maxVersion = 32
)

// compile checks everything except Previous, and reports all problems at once. It prefixes field names with where, as
// in config.Previous[0].Select.
func compile(c fingerprint.Config, where string) (*rules, error) {
	var problems []error
	report := func(field string, err error) {
		if err != nil {
			problems = append(problems, fmt.Errorf("%s%s: %w", where, field, err))
		}
	}
	report("Format", checkFormat(c))
	report("Secret", checkSecret(c.Secret))
	report("Version", checkVersion(c.Version))
	selected, err := parseSelect(c.Select)
	report("Select", err)
	var volatile *node
	for i, pointer := range c.Volatile {
		tokens, err := parseVolatile(pointer, selected)
		report(fmt.Sprintf("Volatile[%d]", i), err)
		volatile = volatile.insert(tokens)
	}
	if len(problems) > 0 {
		return nil, errors.Join(problems...)
	}
	return &rules{
		scheme: schemeFor(c), format: c.Format, newHash: hasher(c.Secret),
		volatile: volatile, selected: selected,
	}, nil
}

func checkFormat(c fingerprint.Config) error {
	switch c.Format {
	case fingerprint.JSON:
	case fingerprint.Raw:
		if len(c.Volatile) > 0 || c.Select != "" {
			return errors.New("is Raw, and a raw body has no members; use JSON, or no Volatile and no Select")
		}
	default:
		return fmt.Errorf("is %d; use JSON or Raw", c.Format)
	}
	return nil
}

func checkSecret(secret []byte) error {
	// An empty secret is most likely a variable that was not set.
	if secret != nil && len(secret) < minSecret {
		return fmt.Errorf("has %d bytes; use at least %d random ones, or nil for none", len(secret), minSecret)
	}
	return nil
}

func checkVersion(version string) error {
	if len(version) > maxVersion {
		return fmt.Errorf("has %d characters; use at most %d", len(version), maxVersion)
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
	algorithm  = "1"
	domain     = "claimonce/fingerprint"
	tagDomain  = "claimonce/fingerprint/rules"
	tagBytes   = 6
	digestSize = 43
)

// SchemeOf returns a stored digest's scheme, for use with [Digester.DigestAs]. It returns "" for a string that is not a
// digest, and DigestAs rejects that.
func SchemeOf(digest string) string {
	scheme, sum, ok := strings.Cut(digest, ":")
	if !ok || len(sum) != digestSize {
		return ""
	}
	return scheme
}

// Keyed reports whether a digest was made with a secret. Log or export only such digests. Any other can reveal
// its request to somebody who tries all likely requests.
func Keyed(digest string) bool {
	return strings.HasPrefix(digest, algorithm+"jh-") || strings.HasPrefix(digest, algorithm+"rh-")
}

func schemeFor(c fingerprint.Config) string {
	s := algorithm + "j"
	if c.Format == fingerprint.Raw {
		s = algorithm + "r"
	}
	if c.Secret != nil {
		s += "h"
	}
	if len(c.Volatile) > 0 || c.Select != "" || c.Secret != nil {
		s += "-" + tag(c)
	}
	if c.Version != "" {
		s += "." + c.Version
	}
	return s
}

// tag gives different rules different schemes, even if the application forgot to change Version. Older records then
// have an unknown scheme instead of a false mismatch.
func tag(c fingerprint.Config) string {
	pointers := slices.Clone(c.Volatile)
	slices.Sort(pointers) // their order and repetition mean nothing
	pointers = slices.Compact(pointers)
	text := appendField(appendField(nil, tagDomain), c.Select)
	for _, p := range pointers {
		text = appendField(text, p)
	}
	h := hasher(c.Secret)()
	h.Write(text)
	return base64.RawURLEncoding.EncodeToString(h.Sum(nil)[:tagBytes])
}

// hasher keeps the secret inside a function value, where printing a Digester
// does not show it.
func hasher(secret []byte) func() hash.Hash {
	if secret == nil {
		return sha256.New
	}
	own := slices.Clone(secret)
	return func() hash.Hash { return hmac.New(sha256.New, own) }
}

// appendField puts the length first, so that ("ab", "c") and ("a", "bc") are
// different bytes.
func appendField(b []byte, field string) []byte {
	return append(appendSize(b, len(field)), field...)
}

func appendSize(b []byte, n int) []byte {
	return binary.BigEndian.AppendUint64(b, uint64(n)) //nolint:gosec // no length is negative
}

// ErrUnknownScheme is returned by [Digester.DigestAs] for a scheme that is neither current nor previous. It says
// nothing about the request.
var ErrUnknownScheme = errors.New("fingerprint: unknown scheme")

// Error says where and why a body was refused. Its text never contains anything
// taken from the body, neither values nor member names, so it may be logged.
type Error struct {
	Offset int    // bytes from the start of the body, or -1 if no position applies
	Reason string // one of a fixed set of texts
}

// Error implements error.
func (e *Error) Error() string {
	if e.Offset < 0 {
		return fingerprint.ErrMalformed.Error() + ": " + e.Reason
	}
	return fingerprint.ErrMalformed.Error() + " at byte " + strconv.Itoa(e.Offset) + ": " + e.Reason
}

// Unwrap returns [fingerprint.ErrMalformed].
func (e *Error) Unwrap() error { return fingerprint.ErrMalformed }

const (
	reasonBOM        = "byte order mark; send JSON without one"
	reasonEnd        = "ends in the middle of a value"
	reasonTrailing   = "data after the JSON value"
	reasonValue      = "not a JSON value"
	reasonName       = "expected a member name in double quotes"
	reasonColon      = "expected a colon after a member name"
	reasonObject     = "expected a comma or the end of the object"
	reasonArray      = "expected a comma or the end of the array"
	reasonDuplicate  = "member name occurs twice in one object"
	reasonCase       = "two member names differ only in case; rename one, or list their object in Volatile"
	reasonUTF8       = "invalid UTF-8"
	reasonControl    = "control character that is not escaped in a string"
	reasonEscape     = "invalid escape in a string"
	reasonSurrogate  = "escape is half of a surrogate pair"
	reasonNumber     = "invalid number"
	reasonExponent   = "number beyond ten to the power of ±1,000"
	reasonDepth      = "nested deeper than 128 levels"
	reasonSize       = "JSON larger than 16 MiB"
	reasonNoSelect   = "Select matches nothing"
	reasonNothing    = "Volatile leaves nothing to compare"
	reasonSelectBody = "Select matches nothing: there is no body"
)
