package payloadhash_test

import (
	"errors"
	"strconv"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/internal/payloadhash"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// Reported elsewhere: field order changed the hash.
// https://github.com/aws-powertools/powertools-lambda-python/issues/638
func TestMemberOrderDoesNotAffectDigest(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{})
	wantEqual(t, d,
		`{"a":{"b":{"c":1,"d":[1,2]},"e":2},"f":3}`,
		`{"f":3,"a":{"e":2,"b":{"d":[1,2],"c":1}}}`,
		"\r\n{ \"f\" : 3,\t\"a\":{\"b\":{\"d\":[ 1 , 2 ],\"c\":1}, \"e\":2 }}\n",
	)
	wantDistinct(t, d, `{"a":[1,2]}`, `{"a":[2,1]}`, `{"a":{"b":1},"c":2}`, `{"a":{"b":1,"c":2}}`)
}

// Reported elsewhere: integers above 2^53 collided. https://github.com/cyberphone/json-canonicalization/issues/20
func TestNumbersBeyondFloat64PrecisionStayDistinct(t *testing.T) {
	t.Parallel()
	wantDistinct(t, newDigester(t, fingerprint.Config{}),
		"9007199254740992", "9007199254740993",
		"18446744073709551615", "18446744073709551614",
		"295147905179352825856", "295147905179352825857",
		"0.1", "0.1000000000000000055511151231257827",
		strings.Repeat("7", 4000)+"1", strings.Repeat("7", 4000)+"2",
	)
}

// Reported elsewhere: 1, 1.0 and 1e0 were three requests. https://github.com/circe/circe/issues/187
func TestEquivalentNumbersHaveSameDigest(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{})
	rows := [][]string{
		{"100", "1e2", "100.0", "1E+2", "1.00e2", "1e002", "0.01e4", "10000e-2"},
		{"0", "-0", "0.0", "-0.0", "0e5", "0e999999999", "-0E-999999999999999999999"},
		{"1.10", "1.1"},
		{"1e-6", "0.000001"},
		{"4200", "4200.0", "4.2e3"},
		{"1e20", "100000000000000000000"},
		{"-12.5", "-125e-1"},
		{"12.5"},
		{"1e1000", "0.001e1003"},
		{"1e-1000"},
		{`"100"`},
	}
	var first []string
	for _, row := range rows {
		wantEqual(t, d, row...)
		first = append(first, row[0])
	}
	wantDistinct(t, d, first...)
}

func TestHugeExponentsAreRejected(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{})
	wantRejected(t, d, "1e1001", "1e-1001", "1e999999999", "-1e-999999999", "1e99999999999999999999999999",
		"1e18446744073709551616", "1e-18446744073709551617", // These exponents would overflow to 0 and -1.

		"0."+strings.Repeat("0", 1000)+"1", "1"+strings.Repeat("0", 1001))
	// These exponents are out of range as written, but in range once the number is normalized.
	wantEqual(t, d, "1", "0."+strings.Repeat("0", 4999)+"1e5000", "1"+strings.Repeat("0", 5000)+"e-5000")
}

// Reported elsewhere: parsers disagreed about a repeated field. https://github.com/golang/go/issues/48298
func TestDuplicateMembersAreRejected(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{})
	wantRejected(t, d,
		`{"amount":1,"amount":900}`,
		`{"amount":900,"amount":900}`,
		`{"x":[{"a":1,"b":2,"a":3}]}`,
		`{"amount":1,"\u0061mount":900}`,
		`{"\u0061mount":1,"\u0061mount":900}`,
		`{"a/b":1,"a\/b":2}`,
		`{"😀":1,"\ud83d\ude00":2}`,
		`{"":1,"":2}`,
	)
	// Using the same name in two different objects is not a duplicate.
	wantDistinct(t, d, `{"a":{"a":1},"b":{"a":1}}`, `[{"a":1},{"a":1}]`)

	volatile := newDigester(t, fingerprint.Config{Volatile: []string{"/t"}})
	wantRejected(t, volatile, `{"t":1,"t":2,"a":3}`)
	selected := newDigester(t, fingerprint.Config{Select: "/a"})
	wantRejected(t, selected, `{"t":1,"a":3,"t":2}`, `{"a":1,"a":2}`)
}

// Reported elsewhere: replacing invalid UTF-8 made different bodies collide. https://github.com/golang/go/issues/58511
func TestInvalidUTF8IsRejected(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{})
	wantRejected(t, d,
		"{\"n\":\"\xff\"}", "{\"n\":\"\xfe\"}", "{\"\xff\":1}",
		"\"\xe2\x82", "\"\xe2\x82\"", "\"\xc0\xaf\"", "\"\xed\xa0\x80\"", "\"\xf4\x90\x80\x80\"",
		`"\ud800"`, `"\udc00"`, `"\ud800\ud800"`, `"\ud800x"`, `"\ud800\u0041"`, `"\ud800\n"`, `{"\ud800":1}`,
	)
	wantEqual(t, d, `{"n":"�"}`, `{"n":"\ufffd"}`)
	wantDistinctBodies(t, d, "{\"n\":\"\xff\"}", "{\"n\":\"\xfe\"}", `{"n":"�"}`)
}

// Reported elsewhere: Unicode normalization made different strings collide.
// https://github.com/agentrust-io/agent-manifest/pull/404
func TestUnicodeIsNotNormalized(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{})
	const composed, decomposed = "\u00e9", "e\u0301"
	wantDistinct(t, d, `"`+composed+`"`, `"`+decomposed+`"`)
	wantDistinct(t, d,
		`{"`+composed+`":1,"`+decomposed+`":2}`,
		`{"`+composed+`":2,"`+decomposed+`":1}`,
		`{"`+composed+`":1}`, `{"`+decomposed+`":2}`)
	wantRejected(t, d, "\ufeff{}", "\ufeff", " \ufeff{}")
	wantDistinct(t, d, `"a"`, "\"\ufeffa\"", "\"\u2028a\"", "\"\u2029a\"")
}

// Reported elsewhere: Go's escaping of <, > and & changed the hash. https://github.com/elastic/cloud-on-k8s/pull/3977
func TestEscapingDoesNotAffectDigest(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{})
	wantEqual(t, d, `{"a<b>":"<&>"}`, `{"a\u003cb\u003E":"\u003c\u0026\u003e"}`)
	wantEqual(t, d, `"/"`, `"\/"`, `"\u002f"`, `"\u002F"`)
	wantEqual(t, d, "\"\u2028\"", `"\u2028"`)
	wantEqual(t, d, `"\b\f\n\r\t\"\\"`, `"\u0008\u000c\u000a\u000d\u0009\u0022\u005c"`)
	got, err := d.Canonical([]byte("{\"k\":\"<\\/\u2028&\x7f\"} \n"))
	if want := "{\"k\":\"</\u2028&\x7f\"}"; err != nil || string(got) != want {
		t.Errorf("Canonical = %q, %v; want %q", got, err, want)
	}
	// TestVectors checks reference digests that were generated outside Go.
}

func TestDigestsAreComparableAcrossDigesters(t *testing.T) {
	t.Parallel()
	first := newDigester(t, fingerprint.Config{Version: "1"})
	stored := digest(t, first, `{"amount":100}`)
	fresh := newDigester(t, fingerprint.Config{Version: "1"})
	for body, want := range map[string]bool{`{"amount":1e2}`: true, `{"amount":101}`: false} {
		got, err := fresh.DigestWithScheme(payloadhash.SchemeOf(stored), request(body))
		if err != nil || (got == stored) != want {
			t.Errorf("%s equals the stored digest: %v, %v; want %v", body, got == stored, err, want)
		}
	}
}

func TestVolatileMembersAreIgnored(t *testing.T) {
	t.Parallel()
	const (
		first = `{"id":1,"sent_at":"10:00","trace":{"id":"a","flags":1},"items":[{"sku":"x","updated":1},` +
			`{"sku":"y","updated":2}]}`
		retry = `{"sent_at":"10:05","items":[{"sku":"x","updated":8},{"updated":9,"sku":"y"}],` +
			`"id":1,"trace":{"id":"b","flags":1}}`
	)
	wantDistinct(t, newDigester(t, fingerprint.Config{}), first, retry)

	d := newDigester(t, fingerprint.Config{Volatile: []string{
		"/sent_at", "/trace/id", "/items/*/updated", "/absent", "/id/below/a/number", "/items/x", "/items/-",
	}})
	wantEqual(t, d, first, retry)
	wantDistinct(t, d, first,
		strings.Replace(retry, `"id":1`, `"id":2`, 1),
		strings.Replace(retry, `"flags":1`, `"flags":2`, 1),
		strings.Replace(retry, `"sku":"y"`, `"sku":"z"`, 1),
		strings.Replace(retry, `,{"updated":9,"sku":"y"}`, ``, 1),
		strings.Replace(retry, `"sent_at"`, `"sent_by"`, 1),
	)
}

func TestEntirelyVolatileBodyIsRejected(t *testing.T) {
	t.Parallel()
	for _, pointer := range []string{"", "/*"} {
		if _, err := payloadhash.New(fingerprint.Config{Volatile: []string{pointer}}); err == nil {
			t.Errorf("New with Volatile %q: got no error, want one", pointer)
		}
	}
	d := newDigester(t, fingerprint.Config{Volatile: []string{"/a", "/items/*/t", "/list/*"}})
	wantRejected(t, d, `{"a":1}`, `{"a":{"b":2}}`, `{"items":[{"t":1},{"t":2}]}`, `{"a":1,"list":[1,2]}`)
	// These bodies are accepted because they either have no volatile members or keep at least one original value.
	wantDistinct(t, d, `{}`, `[]`, `0`, `{"a":1,"list":[]}`, `{"a":1,"b":null}`, `{"items":[{}]}`)
}

func TestSelectHashesOnlyPartOfEnvelope(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{Select: "/data/refund"})
	wantEqual(t, d,
		`{"id":"e-1","time":5,"data":{"sig":"x","refund":{"amount":1,"to":"a"}}}`,
		`{"data":{"refund":{"to":"a","amount":1.0},"sig":"y"},"time":6,"id":"e-2"}`)
	wantDistinct(t, d,
		`{"data":{"refund":{"amount":1}}}`, `{"data":{"refund":{"amount":2}}}`,
		`{"data":{"refund":{}}}`, `{"data":{"refund":null}}`, `{"data":{"refund":""}}`)
	wantRejected(t, d, `{}`, `{"data":{}}`, `{"data":{"Refund":1}}`,
		`{"refund":{"amount":1}}`, `{"data":"refund"}`, `null`, ``,
		`[{"data":{"refund":1}}]`)
	if _, err := d.Digest(payloadhash.Request{Operation: "refund"}); err == nil {
		t.Error("Digest without a body: got no error, want one")
	}

	both := newDigester(t, fingerprint.Config{Select: "/data", Volatile: []string{"/data/sent", "/data/*/n"}})
	wantEqual(t, both, `{"id":1,"data":{"sent":1,"x":{"n":1,"m":2}}}`, `{"id":2,"data":{"sent":2,"x":{"n":7,"m":2}}}`)
	wantDistinct(t, both, `{"data":{"x":{"m":2}}}`, `{"data":{"x":{"m":3}}}`)
	// Something must remain of the selected part; other members of the envelope don't count.
	wantRejected(t, both, `{"id":1,"data":{"sent":1}}`)

	element := newDigester(t, fingerprint.Config{Select: "/records/0/body"})
	wantEqual(t, element, `{"records":[{"body":1}]}`, `{"records":[{"body":1.0},2]}`)
	wantRejected(t, element, `{"records":[]}`, `{"records":[2,{"body":1}]}`)
}

func TestCorrectedPayloadHasDifferentDigest(t *testing.T) {
	t.Parallel()
	wantDistinct(t, newDigester(t, fingerprint.Config{}),
		`{"iban":"DE00","amount":5}`, `{"iban":"DE01","amount":5}`,
		`{"iban":"DE00","amount":5,"note":null}`, `{"iban":"DE00","amount":"5"}`)
}

// Reported elsewhere: data after the first JSON value was ignored. https://github.com/soulteary/ssh-config/pull/70
func TestDigestRejectsTrailingDataAndNonJSON(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{})
	notJSON := []string{
		`{"a":1}{"a":2}`, `{"a":1} garbage`, `{"a":1},`, `{"a":1}` + "\x00",
		"hello", "\x0a\x03\x08\x96\x01", "\x1f\x8b\x08\x00", " \n",
	}
	wantRejected(t, d, notJSON...)
	wantEqual(t, d, `{"a":1}`, "{\"a\":1}\n", "{\"a\":1} \t\r\n")

	wantDistinctBodies(t, d, append(notJSON, `{"a":1}`, "")...)
}

func TestNilEmptyAndNullBodiesAreDistinct(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{})
	seen := map[string]bool{}
	for _, body := range [][]byte{nil, {}, []byte("null"), []byte(`""`)} {
		got, err := d.Digest(payloadhash.Request{Body: body})
		if err != nil {
			t.Fatalf("Digest(%q) = %v", body, err)
		}
		seen[got] = true
	}
	if len(seen) != 4 {
		t.Errorf("got %d digests, want 4", len(seen))
	}
}

func TestNamesDifferingInCaseAreAllowedInIgnoredParts(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{Select: "/data", Volatile: []string{"/data/labels"}})
	for body, accepted := range map[string]bool{
		`{"data":{"cents":1,"labels":[{"Team":"a","team":"b"}]}}`: true,
		`{"data":{"cents":1},"meta":{"Team":"a","team":"b"}}`:     true,
		`{"data":{"labels":{},"cents":1,"Cents":2}}`:              false,
		`{"data":{"cents":1,"labels":{},"Labels":{}}}`:            false,
		`{"data":{"cents":1},"Data":{"cents":2}}`:                 false,
	} {
		if _, err := d.Digest(payloadhash.Request{Body: []byte(body)}); (err == nil) != accepted {
			t.Errorf("%s: got %v, want it accepted: %v", body, err, accepted)
		}
	}
}

func TestNamesThatDifferOnlyInCaseAreRejected(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{Volatile: []string{"/at"}})
	for body, want := range map[string]error{
		`{"amount":1,"Amount":900}`:              fingerprint.ErrMalformed,
		`{"Amount":900,"B":0,"_":0,"amount":1}`:  fingerprint.ErrMalformed,
		`[{"x":{"a":1,"\u0041":2}}]`:             fingerprint.ErrMalformed,
		`{"at":1,"AT":2}`:                        fingerprint.ErrMalformed,
		`{"sku":1,"t":0,"\u017f\u212au":2}`:      fingerprint.ErrMalformed, // long s and the Kelvin sign
		`{"ä":1,"Ä":2}`:                          fingerprint.ErrMalformed,
		`{"a":{"A":1},"Ab":2,"":3}`:              nil,
		`{"ß":1,"ss":2,"ı":3,"I":4,"[":5,"{":6}`: nil,
	} {
		if _, err := d.Digest(request(body)); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", body, err, want)
		}
	}
}

func TestLimits_Depth(t *testing.T) {
	t.Parallel()
	nested := func(n int) string { return strings.Repeat(`[`, n) + strings.Repeat(`]`, n) }
	mixed := func(n int) string { return strings.Repeat(`{"a":[`, n) + strings.Repeat(`]}`, n) }
	d := newDigester(t, fingerprint.Config{})
	wantDistinct(t, d, nested(127), nested(128), mixed(64))
	wantRejected(t, d, nested(129), mixed(65), strings.Repeat("[", 10_000_000))
	// The limit applies to the nesting depth, not to the total number of arrays and objects.
	wantDistinct(t, d, "["+nested(127)+","+nested(127)+"]")
}

func TestLimits_Size(t *testing.T) {
	t.Parallel()
	largest := "1" + strings.Repeat(" ", 16<<20-1)
	d := newDigester(t, fingerprint.Config{})
	digest(t, d, largest)
	if _, err := d.Digest(request(largest + " ")); !errors.Is(err, fingerprint.ErrMalformed) {
		t.Errorf("got %v, want the body rejected", err)
	}
	wantDistinctBodies(t, d, largest, largest+" ", largest+"\n")
}

func TestMalformedBodyErrorReportsOffsetAndReason(t *testing.T) {
	t.Parallel()
	d := newDigester(t, fingerprint.Config{})
	for body, want := range map[string]payloadhash.MalformedBodyError{
		`{"a":1,"b":2,"a":3}`: {Offset: 13, Reason: "member name occurs twice in one object"},
		`{"a":1} x`:           {Offset: 8, Reason: "data after the JSON value"},
		`{"a":`:               {Offset: 5, Reason: "ends in the middle of a value"},
		`"ab`:                 {Offset: 3, Reason: "ends in the middle of a value"},
		`[1 2]`:               {Offset: 3, Reason: "expected a comma or the end of the array"},
		`[1,01]`:              {Offset: 3, Reason: "invalid number"},
		`{"a" 1}`:             {Offset: 5, Reason: "expected a colon after a member name"},
		`{a:1}`:               {Offset: 1, Reason: "expected a member name in double quotes"},
		"\"a\xff\"":           {Offset: 2, Reason: "invalid UTF-8"},
		`"a\ud800"`:           {Offset: 2, Reason: "escape is half of a surrogate pair"},
		"\"a\n\"":             {Offset: 2, Reason: "unescaped control character in a string"},
		`[1e1001]`:            {Offset: 1, Reason: "number has an exponent beyond ±1,000"},
		"\ufeff1":             {Offset: 0, Reason: "byte order mark; send JSON without one"},
	} {
		_, err := d.Digest(request(body))
		got, ok := errors.AsType[*payloadhash.MalformedBodyError](err)
		if !ok || *got != want {
			t.Errorf("Digest(%q) = %v; want %v", body, err, &want)
		}
	}
}

// These inputs would make the test time out if the parser repeated its work for each nesting level, duplicate or
// member.
func TestLimits_PathologicalInputs(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	d := newDigester(t, fingerprint.Config{Volatile: []string{"/*/*/*/*/x", "/a/*/a/*/y"}})
	var descending strings.Builder
	descending.WriteString("{")
	for i := 200_000; i > 0; i-- {
		descending.WriteString(`"` + strings.Repeat("k", i%7) +
			strings.Repeat("0", 6-i%7) + string(rune('a'+i%26)) + strconv.Itoa(i) + `":0,`)
	}
	descending.WriteString(`"":1}`)
	digest(t, d, descending.String())
	digest(t, d, "["+strings.Repeat("0,", 1_000_000)+"0]")
	digest(t, d, strings.Repeat("1", 5_000_000))
	digest(t, d, "0."+strings.Repeat("0", 1_000_000)+"e5")
	digest(t, d, `"`+strings.Repeat(`\u0000`, 1_000_000)+`"`)
	// A member literally named "*" must match a wildcard only once, or the work would double at each level.
	deep := newDigester(t, fingerprint.Config{Volatile: []string{strings.Repeat("/*", 60) + "/x"}})
	digest(t, deep, strings.Repeat(`{"*":`, 60)+"1"+strings.Repeat("}", 60))
	// Every level needs its members reordered, and the innermost value is large.
	digest(t, d, strings.Repeat(`{"b":1,"a":`, 128)+`"`+strings.Repeat("x", 100_000)+`"`+strings.Repeat("}", 128))
}
