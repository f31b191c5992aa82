package payloadhash_test

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/internal/payloadhash"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

const fuzzDepth = 128

// FuzzCanonical compares the parser with the oracle. They must reject the same inputs and produce the same canonical
// form for all others.
func FuzzCanonical(f *testing.F) {
	accepted, rejected := readVectors(f)
	for _, v := range append(accepted, rejected...) {
		f.Add(v.request(f).Body)
	}
	d := newDigester(f, fingerprint.Config{})
	f.Fuzz(func(t *testing.T, body []byte) {
		if len(body) == 0 || len(body) > 4096 {
			t.Skip() // An empty body is not JSON, and the oracle is too slow for large ones.
		}
		checkAgainstOracle(t, d, body)
	})
}

func checkAgainstOracle(t *testing.T, d *payloadhash.Digester, body []byte) {
	t.Helper()
	before := string(body)
	got, err := d.Canonical(body)
	want, wantErr := oracle([]byte(before), fuzzDepth)
	if (err == nil) != (wantErr == nil) || string(got) != want {
		t.Fatalf("Canonical(%q) = %q, %v; the oracle returned %q, %v", body, got, err, want, wantErr)
	}
	if string(body) != before {
		t.Fatalf("Canonical changed its input %q to %q", before, body)
	}
	var typed *payloadhash.MalformedBodyError
	if err != nil {
		if !errors.As(err, &typed) || typed.Offset < -1 || typed.Offset > len(body) {
			t.Fatalf("Canonical(%q): got error %#v, want a *MalformedBodyError with a valid offset", body, err)
		}
		return
	}
	again, err := d.Canonical(got)
	if err != nil || string(again) != string(got) {
		t.Fatalf("Canonical(%q) = %q, %v; want it unchanged", got, again, err)
	}
}

// FuzzPointers is like FuzzCanonical, but also fuzzes the JSON pointers in Select and Volatile.
func FuzzPointers(f *testing.F) {
	f.Add([]byte(`{"a":{"b":[1,{"c":2}]},"*":3}`), "/a/b/*/c", "/*/b/0", "/a")
	f.Add([]byte(`{"a":{"b":{"T":1,"t":2},"c":3},"d":[{"T":1,"t":2}]}`), "/a/b/*", "/a/x", "/a")
	f.Add([]byte(`{"a":{"b":1,"B":2,"c":3}}`), "/a/b", "/a/x", "/a")
	f.Add([]byte(`[[1,2],[3]]`), "/0/1", "/*/*", "")
	f.Add([]byte(`{"a~/b":1,"":{"":2}}`), "/a~0~1b", "//", "/")
	f.Add([]byte(`{"a":[{"b":1},{"b":2,"c":[]}]}`), "/a/*/b", "/a/0", "/a")
	f.Fuzz(func(t *testing.T, body []byte, first, second, selected string) {
		if len(body) > 0 && len(body) <= 4096 {
			checkPointersAgainstOracle(t, body, selected, first, second)
		}
	})
}

func checkPointersAgainstOracle(t *testing.T, body []byte, selected string, volatile ...string) {
	t.Helper()
	d, err := payloadhash.New(fingerprint.Config{Volatile: volatile, Select: selected})
	if err != nil {
		return
	}
	got, err := d.Canonical(body)
	want, wantErr := oracleWithPointers(body, selected, volatile...)
	if (err == nil) != (wantErr == nil) || string(got) != want {
		t.Fatalf("Canonical(%q) with Volatile %q and Select %q = %q, %v; the oracle returned %q, %v",
			body, volatile, selected, got, err, want, wantErr)
	}
}

// This test compares the parser with the oracle on random, nearly valid bodies, so that the comparison runs even
// without fuzzing.
func TestOracle_RandomDocuments(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{})
	rng := rand.New(rand.NewPCG(1+basetest.FirstSeed(t), 2))
	for range basetest.SeedCount(1_500, 6_000) {
		body := randomValue(rng, 4)
		for range rng.IntN(3) { // Most bodies get one or two mutations.
			body = mutate(rng, body)
		}
		if len(body) > 0 {
			checkAgainstOracle(t, d, body)
			checkPointersAgainstOracle(t, body, randomPointer(rng, 2), randomPointer(rng, 3), randomPointer(rng, 3))
		}
	}
}

func randomPointer(rng *rand.Rand, maxLen int) string {
	tokens := []string{"a", "b", "*", "0", "1", "", "c", "é"}
	var pointer strings.Builder
	for range rng.IntN(maxLen + 1) {
		pointer.WriteString("/" + tokens[rng.IntN(len(tokens))])
	}
	return pointer.String()
}

func randomValue(rng *rand.Rand, depth int) []byte {
	scalars := []string{
		"0", "-0.0", "1", "10", "-120", "1.50", "3e2", "3E-02", "0.00e9",
		"99e998", "1e1000", "1e-1001", "12345678901234567890123",
		`""`, `"a"`, `"\u0061"`, `"\ud83d\ude00"`, `"😀"`, `"\\\""`, `"é\n\u001f"`, "true", "false", "null",
	}
	names := []string{`"a"`, `"b"`, `"\u0061"`, `"c"`, `""`, `"é"`, `"e\u0301"`, `"😀"`, `"｡"`, `"\""`, `"z"`, `"aa"`}
	pick := func(from []string) string { return from[rng.IntN(len(from))] }
	if depth == 0 || rng.IntN(3) == 0 {
		return []byte(pick(scalars))
	}
	isObject := rng.IntN(2) == 0
	out := []byte("[")
	if isObject {
		out = []byte("{")
	}
	for i := range rng.IntN(4) {
		if i > 0 {
			out = append(out, pick([]string{",", ", ", "\n,"})...)
		}
		if isObject {
			out = append(append(out, pick(names)...), pick([]string{":", " : "})...)
		}
		out = append(out, randomValue(rng, depth-1)...)
	}
	if isObject {
		return append(out, '}')
	}
	return append(out, ']')
}

func mutate(rng *rand.Rand, body []byte) []byte {
	if len(body) == 0 {
		return body
	}
	at := rng.IntN(len(body))
	const alphabet = "{}[]\",:\\ud8-+.eE019 \n\x00\xff\xc3"
	switch c := alphabet[rng.IntN(len(alphabet))]; rng.IntN(3) {
	case 0:
		body[at] = c
	case 1:
		body = append(body[:at], body[at+1:]...)
	default:
		body = append(body[:at], append([]byte{c}, body[at:]...)...)
	}
	return body
}

// FuzzDigest checks that two requests have the same digest if and only if they are equivalent.
func FuzzDigest(f *testing.F) {
	f.Add("acme", "refund", "POST", "/a", []byte(`{"n":1.0}`),
		"acme", "refund", "POST", "/a", []byte(`{ "n" : 10e-1 }`))
	f.Add("acme", "refund", "", "", []byte("1"), "acm", "erefund", "", "", []byte("1"))
	f.Add("", "a", "b", "", []byte(nil), "", "a", "", "b", []byte(nil))
	f.Add("", "a", "", "", []byte("null"), "", "a", "", "", []byte("\"null\""))
	d := newDigester(f, fingerprint.Config{})
	f.Fuzz(func(t *testing.T, t1, o1, m1, p1 string, b1 []byte, t2, o2, m2, p2 string, b2 []byte) {
		if len(b1) == 0 || len(b2) == 0 || len(b1)+len(b2) > 4096 {
			t.Skip()
		}
		one, err1 := oracle(b1, fuzzDepth)
		two, err2 := oracle(b2, fuzzDepth)
		if err1 != nil || err2 != nil {
			t.Skip()
		}
		same := [...]string{t1, o1, m1, p1, one} == [...]string{t2, o2, m2, p2, two}
		got, err := d.Digest(payloadhash.Request{Tenant: t1, Operation: o1, Method: m1, Path: p1, Body: b1})
		other, otherErr := d.Digest(payloadhash.Request{Tenant: t2, Operation: o2, Method: m2, Path: p2, Body: b2})
		if err != nil || otherErr != nil || (got == other) != same {
			t.Fatalf("got %s, %v and %s, %v; want equal=%v", got, err, other, otherErr, same)
		}
	})
}
