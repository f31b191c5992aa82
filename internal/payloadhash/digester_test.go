package payloadhash_test

import (
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/internal/payloadhash"
)

var secret = []byte("0123456789abcdef")

func TestEveryRequestFieldAffectsDigest(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{})
	// Moving a character from one field to the next must change the digest.
	requests := []payloadhash.Request{
		{},
		{Tenant: "ab", Operation: "c"},
		{Tenant: "a", Operation: "bc"},
		{Tenant: "abc"},
		{Operation: "abc"},
		{Method: "abc"},
		{Path: "abc"},
		{Method: "ab", Path: "c"},
		{Method: "AB", Path: "c"},
		{Tenant: "ab", Operation: "c", Body: []byte("1")},
		{Path: "abc", Body: []byte("1")},
		{Path: "abc\x01", Body: nil},
		{Path: "abc", Body: []byte{}},
		{Tenant: "\xff"},
		{Tenant: "\xfe"},
		{Tenant: "\ufffd"},
	}
	seen := map[string]int{}
	for i, r := range requests {
		got, err := d.Digest(r)
		if err != nil {
			t.Fatal(err)
		}
		if other, ok := seen[got]; ok {
			t.Errorf("requests %d and %d have the same digest", other, i)
		}
		seen[got] = i
	}
}

func TestDigestIsPrefixedWithScheme(t *testing.T) {
	t.Parallel()
	for want, cfg := range map[string]fingerprint.Config{
		`1j`:                 {},
		`1j\.v2`:             {Version: "v2"},
		`1j-[\w-]{8}`:        {Volatile: []string{"/a"}},
		`1j-[\w-]{8}\.a-b_C`: {Select: "/a", Version: "a-b_C"},
		`1jh-[\w-]{8}`:       {Secret: secret},
		`1jh-[\w-]{8}\.1`:    {Secret: secret, Version: "1"},
	} {
		d := newDigester(t, cfg)
		got := digest(t, d, `{"a":{"b":1},"c":2}`)
		if !regexp.MustCompile(`^` + want + `:[A-Za-z0-9_-]{43}$`).MatchString(got) {
			t.Errorf("got digest %q, want scheme %s and 43 characters", got, want)
		}
		if s := payloadhash.SchemeOf(got); s != d.Scheme() || strings.Contains(s, ":") {
			t.Errorf("SchemeOf(%q) = %q, want %q", got, s, d.Scheme())
		}
	}
}

// Changing the rules without changing Version must not cause duplicates of old requests to be reported as key reuse.
func TestChangedRulesChangeTheScheme(t *testing.T) {
	t.Parallel()
	configs := []fingerprint.Config{
		{Version: "1"},
		{Version: "1", Volatile: []string{"/a"}},
		{Version: "1", Volatile: []string{"/b"}},
		{Version: "1", Volatile: []string{"/a", "/b"}},
		{Version: "1", Volatile: []string{"/a/b"}},
		{Version: "1", Select: "/a"},
		{Version: "1", Select: "/a", Volatile: []string{"/a/b"}},
		{Version: "1", Secret: secret},
		{Version: "1", Secret: []byte("fedcba9876543210")},
		{Version: "1", Secret: secret, Volatile: []string{"/a"}},
		{Version: "2"},
	}
	seen := map[string]int{}
	for i, cfg := range configs {
		scheme := newDigester(t, cfg).Scheme()
		if other, ok := seen[scheme]; ok {
			t.Errorf("configs %d and %d have the same scheme %q", other, i, scheme)
		}
		seen[scheme] = i
	}
	a := newDigester(t, fingerprint.Config{Volatile: []string{"/a", "/b"}})
	b := newDigester(t, fingerprint.Config{Volatile: []string{"/b", "/a", "/b"}})
	if a.Scheme() != b.Scheme() {
		t.Errorf("reordering the rules changed the scheme from %q to %q", a.Scheme(), b.Scheme())
	}
}

func TestDigestsFromPreviousRulesAreRecognized(t *testing.T) {
	t.Parallel()
	oldest := fingerprint.Config{Version: "1"}
	older := fingerprint.Config{Version: "2", Volatile: []string{"/sent_at"}, Previous: []fingerprint.Config{oldest}}
	current := fingerprint.Config{Version: "3", Secret: secret, Previous: []fingerprint.Config{older}}
	d := newDigester(t, current)
	for _, cfg := range []fingerprint.Config{oldest, older, current} {
		stored := digest(t, newDigester(t, cfg), `{"amount":1,"sent_at":2}`)
		for body, want := range map[string]bool{`{"sent_at":2,"amount":1.0}`: true, `{"sent_at":2,"amount":3}`: false} {
			got, err := d.DigestWithScheme(payloadhash.SchemeOf(stored), request(body))
			if err != nil || (got == stored) != want {
				t.Errorf("%v, %s: equal %v, %v; want %v", cfg, body, got == stored, err, want)
			}
		}
	}
	if got := digest(t, d, `{}`); payloadhash.SchemeOf(got) != d.Scheme() {
		t.Errorf("Digest = %q, want the current scheme %q", got, d.Scheme())
	}
}

func TestAddingFirstVolatileFieldDoesNotRequirePrevious(t *testing.T) {
	t.Parallel()
	const first, resent = `{"order":{"amount":1,"sent_at":2}}`, `{"order":{"amount":1,"sent_at":3}}`
	for _, cfg := range []fingerprint.Config{{}, {Select: "/order", Secret: secret, Version: "1"}} {
		stored := digest(t, newDigester(t, cfg), first)
		cfg.Volatile = []string{"/order/sent_at"}
		for body, want := range map[string]bool{first: true, resent: false} { // The record keeps its old rules.
			got, err := newDigester(t, cfg).DigestWithScheme(payloadhash.SchemeOf(stored), request(body))
			if err != nil || (got == stored) != want {
				t.Errorf("%v, %s: equal %v, %v; want %v", cfg, body, got == stored, err, want)
			}
		}
	}
}

func TestDigestWithSchemeRejectsUnknownScheme(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{Version: "2"})
	for _, stored := range []string{
		"", "1j", "1j.2", "2j.2:" + strings.Repeat("A", 43),
		"1j.1:" + strings.Repeat("A", 43), "1j.2:short", ":" + strings.Repeat("A", 43),
		strings.Repeat("x", 1000),
	} {
		got, err := d.DigestWithScheme(payloadhash.SchemeOf(stored), request(`{}`))
		if got != "" || !errors.Is(err, payloadhash.ErrUnknownScheme) || errors.Is(err, fingerprint.ErrMalformed) {
			t.Errorf("stored %q: got %q, %v; want ErrUnknownScheme", stored, got, err)
		}
		if err != nil && len(err.Error()) > 300 {
			t.Errorf("got an error of %d bytes, want a short one", len(err.Error()))
		}
	}
}

func TestNewReportsAllConfigErrors(t *testing.T) {
	t.Parallel()
	_, err := payloadhash.New(fingerprint.Config{
		Volatile: []string{"/ok", "no slash", "/a~2", "/a~", ""},
		Select:   "/a/*",
		Secret:   []byte{},
		Version:  "a:b",
		Previous: []fingerprint.Config{
			{Secret: []byte("short")},
			{Select: "no slash"},
			{Version: strings.Repeat("v", 33), Previous: []fingerprint.Config{{Version: "a:b"}}},
			{Select: "/data", Volatile: []string{"/other/x", "/data", "/data/*", "/*"}},
		},
	})
	if err == nil {
		t.Fatal("got no error")
	}
	for _, want := range []string{
		"config.Volatile[1]:", "config.Volatile[2]:",
		"config.Volatile[3]:", "config.Volatile[4]:", "config.Select:",
		"config.Secret:", "config.Version:",
		"config.Previous[0].Secret:", "config.Previous[1].Select:",
		"config.Previous[2].Version:", "config.Previous[2].Previous[0].Version:",
		"config.Previous[3].Volatile[0]:", "config.Previous[3].Volatile[1]:",
		"config.Previous[3].Volatile[2]:", "config.Previous[3].Volatile[3]:",
	} {
		if !strings.Contains(err.Error(), want) {
			t.Errorf("the error lacks %q:\n%v", want, err)
		}
	}
	if strings.Contains(err.Error(), "short") {
		t.Errorf("the error leaks a secret: %v", err)
	}
}

func TestDigesterDoesNotRetainConfigSlices(t *testing.T) {
	t.Parallel()
	key, volatile := []byte("0123456789abcdef"), []string{"/t"}
	d := newDigester(t, fingerprint.Config{Secret: key, Volatile: volatile})
	want := digest(t, d, `{"t":1,"a":2}`)
	key[0], volatile[0] = 'X', "/a"
	if got := digest(t, d, `{"t":9,"a":2}`); got != want {
		t.Errorf("got %q, want %q as before the slices changed", got, want)
	}
}

func TestDigester_ConcurrentUse(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{Volatile: []string{"/b/*/t"}, Secret: secret})
	const body = `{"b":[{"t":1,"s":"x"}],"a":1}`
	want := digest(t, d, body)
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for range 200 {
				if got, err := d.Digest(request(body)); err != nil || got != want {
					t.Errorf("Digest = %q, %v; want %q", got, err, want)
					return
				}
			}
		})
	}
	wg.Wait()
}

func TestSecretAndBodyAreNeverPrinted(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{Secret: []byte("TOPSECRETTOPSECRET"), Volatile: []string{"/a"}})
	cfg := fingerprint.Config{Secret: []byte("TOPSECRETTOPSECRET"), Version: "v"}
	for _, verb := range []string{"%v", "%+v", "%#v", "%s"} {
		for _, v := range []any{d, *d, cfg, &cfg, []fingerprint.Config{cfg}} {
			shown := fmt.Sprintf(verb, v)
			if strings.Contains(shown, "TOPSECRET") || strings.Contains(shown, "84, 79, 80") ||
				strings.Contains(shown, "84 79 80") ||
				strings.Contains(shown, "0x54, 0x4f") {
				t.Errorf("using %s to format %T leaks the secret: %s", verb, v, shown)
			}
		}
	}
	// The error must not quote the body, no matter where the body is truncated or corrupted.
	const body = `{"PAYLOAD":"PAYLOAD","x":[12345678,{"PAYLOAD":true}],"b":"\u0041PAYLOAD"}`
	for i := range len(body) {
		for _, broken := range []string{body[:i], body[:i] + "\x00" + body[i:], body[:i] + "PAYLOAD" + body[i:]} {
			_, err := d.Digest(request(broken))
			if err != nil && (strings.Contains(err.Error(), "PAYLOAD") || strings.Contains(err.Error(), "12345678")) {
				t.Errorf("the error leaks the body: %v", err)
			}
		}
	}
}

// A vector is a test case from fingerprints.json, which is published for other implementations. Its canonical forms and
// digests were generated once with testdata/reference.py (using Python's json and decimal modules), never by this
// package, so these tests compare two independent implementations.
type vector struct {
	Name   string
	Config struct {
		Format, Select, Version string
		Volatile                []string
		SecretHex               *string `json:"secret_hex"`
	}
	Request struct {
		Tenant, Operation, Method, Path string
		Body                            *string
		BodyHex                         *string `json:"body_hex"`
	}
	Canonical *string
	Digest    string
}

func (v vector) digester(tb testing.TB) *payloadhash.Digester {
	tb.Helper()
	cfg := fingerprint.Config{Select: v.Config.Select, Version: v.Config.Version, Volatile: v.Config.Volatile}
	if v.Config.SecretHex != nil {
		cfg.Secret = unhex(tb, *v.Config.SecretHex)
	}
	return newDigester(tb, cfg)
}

func (v vector) request(tb testing.TB) payloadhash.Request {
	tb.Helper()
	r := payloadhash.Request{
		Tenant: v.Request.Tenant, Operation: v.Request.Operation, Method: v.Request.Method, Path: v.Request.Path,
	}
	switch {
	case v.Request.Body != nil:
		r.Body = []byte(*v.Request.Body)
	case v.Request.BodyHex != nil:
		r.Body = unhex(tb, *v.Request.BodyHex)
	}
	return r
}

func unhex(tb testing.TB, s string) []byte {
	tb.Helper()
	b, err := hex.DecodeString(s)
	if err != nil {
		tb.Fatal(err)
	}
	return b
}

func readVectors(tb testing.TB) (accepted, rejected []vector) {
	tb.Helper()
	data, err := os.ReadFile("../../tests/compat/v0.1/fingerprints.json")
	if err != nil {
		tb.Fatal(err)
	}
	var file struct{ Vectors, Refused []vector }
	if err := json.Unmarshal(data, &file); err != nil {
		tb.Fatal(err)
	}
	if len(file.Vectors) < 50 || len(file.Refused) < 50 {
		tb.Fatalf("got %d accepted and %d rejected vectors, want >= 50 of each", len(file.Vectors), len(file.Refused))
	}
	return file.Vectors, file.Refused
}

func TestVectors(t *testing.T) {
	t.Parallel()
	accepted, rejected := readVectors(t)
	for _, v := range accepted {
		t.Run(v.Name, func(t *testing.T) {
			t.Parallel()
			d, r := v.digester(t), v.request(t)
			if v.Config.Format == "raw" { // If the stored digest covers raw bytes, even JSON is hashed as bytes.
				if got, err := d.DigestWithScheme(payloadhash.SchemeOf(v.Digest), r); err != nil || got != v.Digest {
					t.Errorf("DigestWithScheme = %q, %v; want %q", got, err, v.Digest)
				}
				return
			}
			if got, err := d.Digest(r); err != nil || got != v.Digest {
				t.Errorf("Digest = %q, %v; want %q", got, err, v.Digest)
			}
			if got, err := d.DigestAnyBody(r); err != nil || got != v.Digest {
				t.Errorf("DigestAnyBody = %q, %v; want %q", got, err, v.Digest)
			}
			text, err := d.Canonical(r.Body)
			want := ""
			if v.Canonical != nil {
				want = *v.Canonical
			}
			if err != nil || string(text) != want {
				t.Errorf("Canonical = %q, %v; want %q", text, err, want)
			}
		})
	}
	for _, v := range rejected {
		t.Run(v.Name, func(t *testing.T) {
			t.Parallel()
			if got, err := v.digester(t).Digest(v.request(t)); err == nil {
				t.Errorf("Digest = %q, want an error", got)
			}
		})
	}
}

// The rejected vectors cover ambiguous JSON, the limits, and bodies that Volatile or Select cannot use.
func TestRejectedJSONIsHashedAsBytesUnlessSelectOrVolatileIsSet(t *testing.T) {
	t.Parallel()
	_, rejected := readVectors(t)
	for _, v := range rejected {
		d, r := v.digester(t), v.request(t)
		got, err := d.DigestAnyBody(r)
		if len(v.Config.Volatile) > 0 || v.Config.Select != "" {
			if !errors.Is(err, fingerprint.ErrMalformed) {
				t.Errorf("%s: got %q, %v; want ErrMalformed", v.Name, got, err)
			}
			continue
		}
		if want, _ := d.DigestWithScheme("1r", r); err != nil || got != want {
			t.Errorf("%s: got %q, %v; want %q", v.Name, got, err, want)
		}
	}
}

func TestRawDigestHonorsSecretVersionAndPrevious(t *testing.T) {
	t.Parallel()
	old := fingerprint.Config{Secret: secret, Version: "1"}
	stored, err := newDigester(t, old).DigestAnyBody(request("text"))
	scheme := payloadhash.SchemeOf(stored)
	if err != nil || !payloadhash.IsHMAC(stored) || !strings.HasSuffix(scheme, ".1") {
		t.Fatalf("got %q, %v; want an HMAC of version 1", stored, err)
	}
	d := newDigester(t, fingerprint.Config{Version: "2", Previous: []fingerprint.Config{old}})
	if got, err := d.DigestWithScheme(scheme, request("text")); err != nil || got != stored {
		t.Errorf("after the change: got %q, %v; want %q", got, err, stored)
	}
}

// wantDistinctBodies checks that each body has a unique digest, whether or not it is JSON.
func wantDistinctBodies(t *testing.T, d *payloadhash.Digester, bodies ...string) {
	t.Helper()
	seen := map[string]bool{}
	for _, body := range bodies {
		got, err := d.DigestAnyBody(request(body))
		if err != nil || seen[got] {
			t.Errorf("%.40q: got %q, %v; want a new digest", body, got, err)
		}
		seen[got] = true
	}
}

// Canonicalization is idempotent: applying it to a canonical form changes nothing.
func TestVectors_CanonicalFormIsStable(t *testing.T) {
	t.Parallel()
	accepted, _ := readVectors(t)
	plain := newDigester(t, fingerprint.Config{})
	for _, v := range accepted {
		if v.Canonical == nil {
			continue
		}
		if got, err := plain.Canonical([]byte(*v.Canonical)); err != nil || string(got) != *v.Canonical {
			t.Errorf("%s: Canonical(%q) = %q, %v", v.Name, *v.Canonical, got, err)
		}
	}
}

func newDigester(tb testing.TB, cfg fingerprint.Config) *payloadhash.Digester {
	tb.Helper()
	d, err := payloadhash.New(cfg)
	if err != nil {
		tb.Fatalf("New(%v) = %v", cfg, err)
	}
	return d
}

func request(body string) payloadhash.Request {
	return payloadhash.Request{Tenant: "acme", Operation: "refund", Body: []byte(body)}
}

func digest(tb testing.TB, d *payloadhash.Digester, body string) string {
	tb.Helper()
	got, err := d.Digest(request(body))
	if err != nil {
		tb.Fatalf("Digest(%q) = %v", body, err)
	}
	return got
}

// wantEqual checks that all bodies have the same digest.
func wantEqual(t *testing.T, d *payloadhash.Digester, bodies ...string) {
	t.Helper()
	for _, body := range bodies[1:] {
		if got, want := digest(t, d, body), digest(t, d, bodies[0]); got != want {
			t.Errorf("%q and %q have different digests, want the same", bodies[0], body)
		}
	}
}

func wantDistinct(t *testing.T, d *payloadhash.Digester, bodies ...string) {
	t.Helper()
	seen := map[string]string{}
	for _, body := range bodies {
		sum := digest(t, d, body)
		if other, ok := seen[sum]; ok {
			t.Errorf("%q and %q have the same digest, want different ones", other, body)
		}
		seen[sum] = body
	}
}

func wantRejected(t *testing.T, d *payloadhash.Digester, bodies ...string) {
	t.Helper()
	for _, body := range bodies {
		for range 2 { // A redelivery must be rejected just like the first delivery.
			got, err := d.Digest(request(body))
			var typed *payloadhash.MalformedBodyError
			if got != "" || !errors.As(err, &typed) || !errors.Is(err, fingerprint.ErrMalformed) {
				t.Errorf("Digest(%q) = %q, %v; want a *MalformedBodyError", body, got, err)
			}
		}
	}
}
