package storetest

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/results"
)

// This file is the conformance suite for a [results.BlobStore], which keeps results that are too large for a record.

// A BlobHarness gives the suite access to the blob store under test.
type BlobHarness struct {
	// Open returns a new handle to the same blobs, simulating another worker. It is called several times, possibly
	// concurrently, but never after RunBlobs returns. The suite does not close the handles.
	Open func() (results.BlobStore, error)
	// KnownFailures lists, by name, the rules that this store or its server is known to break.
	KnownFailures map[string]KnownFailure
}

func (h BlobHarness) validate() error {
	var errs []error
	if h.Open == nil {
		errs = append(errs, errors.New("the harness's Open is nil: set it to a function that opens the blob store"))
	}
	for name, k := range h.KnownFailures {
		if !slices.ContainsFunc(blobRules(), func(rule blobRule) bool { return rule.Name == name }) {
			errs = append(errs, fmt.Errorf("Harness.KnownFailures lists %q, which is not a rule: "+
				"use the name of a RunBlobs subtest",
				name))
		}
		if k.Reason == "" {
			errs = append(errs, fmt.Errorf("known failure %q has no explanation: set Reason", name))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("storetest: %w", err)
	}
	return nil
}

// A blobRule tests one requirement of the [results.BlobStore] contract.
type blobRule struct {
	Name        string // name of the subtest, and its key in [BlobHarness.KnownFailures]
	Description string // the requirement, quoted in failure messages

	run func(*blobRuleTester)
}

// findViolations runs the rule and returns its violations.
func (r blobRule) findViolations(ctx context.Context, harness BlobHarness) []string {
	p := &blobRuleTester{ruleTester: &ruleTester{ctx: ctx}, harness: harness}
	return p.runRule(func() { r.run(p) })
}

func (r blobRule) compareWithKnownFailures(problems []string, harness BlobHarness) error {
	return storeRule{Name: r.Name, Description: r.Description}.compareWithKnownFailures(problems,
		Harness{KnownFailures: harness.KnownFailures})
}

// RunBlobs runs the conformance suite for a blob store, with one subtest per rule like [Run]. The rules use random IDs
// and do not clean up, so each run leaves about 60 blobs totaling 15 MiB.
func RunBlobs(t *testing.T, harness BlobHarness) {
	t.Helper()
	if err := harness.validate(); err != nil {
		t.Fatal(err)
	}
	for _, rule := range blobRules() {
		t.Run(rule.Name, func(t *testing.T) {
			t.Helper()
			problems := rule.findViolations(t.Context(), harness)
			if err := rule.compareWithKnownFailures(problems, harness); err != nil {
				t.Fatal(err)
			}
			if len(problems) > 0 {
				t.Skipf("known failure: %s\n\t%s",
					harness.KnownFailures[rule.Name].Reason, strings.Join(problems, "\n\t"))
			}
		})
	}
}

// A blobRuleTester runs one blob rule and collects its violations.
type blobRuleTester struct {
	*ruleTester

	harness BlobHarness
}

// An assertingBlobStore adds assertions to a blob store.
type assertingBlobStore struct {
	results.BlobStore

	p *blobRuleTester
}

func (b *blobRuleTester) open() assertingBlobStore {
	s, err := b.harness.Open()
	if err != nil || s == nil {
		b.fatalf("Open: got blob store %v and error %v, want a blob store", s, err)
	}
	return assertingBlobStore{s, b}
}

// mustPut stores a blob and aborts the rule if that fails.
func (s assertingBlobStore) mustPut(id string, data []byte, expires time.Time) {
	if err := s.Put(s.p.ctx, id, data, expires); err != nil {
		s.p.fatalf("Put %s of %d bytes: got error %q, want success", id, len(data), err)
	}
}

// wantBlob checks that the blob under id equals want.
func (s assertingBlobStore) wantBlob(what, id string, want []byte) {
	got, err := s.Get(s.p.ctx, id)
	switch {
	case err != nil:
		s.p.errorf("%s: Get: got error %q, want %d bytes", what, err, len(want))
	case !bytes.Equal(got, want):
		s.p.errorf("%s: Get returned different bytes than were stored: %s", what, diffBytes(got, want))
	}
}

// wantNoBlob checks that no blob exists under id.
func (s assertingBlobStore) wantNoBlob(what, id string) {
	if got, err := s.Get(s.p.ctx, id); !errors.Is(err, results.ErrNoBlob) {
		s.p.errorf("%s: Get: got %d bytes and error %v, want an error that wraps ErrNoBlob", what, len(got), err)
	}
}

func diffBytes(got, want []byte) string {
	at := 0
	for at < min(len(got), len(want)) && got[at] == want[at] {
		at++
	}
	return fmt.Sprintf("got %d bytes, want %d; the first difference is at byte %d", len(got), len(want), at)
}

// newBlobID returns a random blob ID in the format that the client uses.
func newBlobID() string {
	var b [32]byte
	_, _ = rand.Read(b[:]) // documented never to fail
	name := hex.EncodeToString(b[:])
	return name[:2] + "/" + name
}

// blobRules lists all rules for blob stores in the order in which they are run.
func blobRules() []blobRule {
	return []blobRule{
		{
			"blobs come back",
			"Get returns exactly the bytes that were stored, regardless of their size or which worker reads them.",
			testBlobRoundTrip,
		},
		{
			"an empty blob is a blob",
			"An empty blob comes back empty, not as ErrNoBlob.",
			testEmptyBlob,
		},
		{"no such blob", "Get of a missing blob returns an error that wraps ErrNoBlob.", testNoSuchBlob},
		{
			"the same blob again",
			"Put is idempotent, because callers retry it after a lost response.",
			testBlobPutIdempotent,
		},
		{"ids are told apart", "A blob is found only under its full id, including the slash.", testBlobIDs},
		{
			"blobs are kept",
			"A blob must not be deleted before it expires. A zero time means that it never expires.",
			testBlobRetention,
		},
		{
			"keeps no slice of a blob",
			"Put and Get share no memory with their caller.",
			testBlobNoAliasing,
		},
		{"concurrent blobs", "Both methods are safe for concurrent use.", testConcurrentBlobs},
		{
			"ended context of a blob",
			"Both methods return an error promptly if the context is already done.",
			testBlobCanceledContext,
		},
		{
			"context ends during a blob",
			"Put stores all of the data or none of it, and both methods return promptly when the context is canceled.",
			testBlobCancelInFlight,
		},
	}
}

// largeBlobBytes is larger than typical response buffers and fills one part of a multipart upload.
const largeBlobBytes = 5 << 20

func testBlobRoundTrip(p *blobRuleTester) {
	a, b := p.open(), p.open()
	every := make([]byte, 256)
	for i := range every {
		every[i] = byte(i)
	}
	for what, data := range map[string][]byte{
		"one byte": {0}, "every byte": every, "lines": []byte("a\r\nb\n\n\r"),
		"a gzip header": {0x1f, 0x8b, 0x08, 0}, "text": []byte("zwölf Euro"),
		"70 kB": randomBytes(70_000), "5 MiB and a byte": randomBytes(largeBlobBytes + 1),
	} {
		id := newBlobID()
		a.mustPut(id, data, time.Time{})
		a.wantBlob(what, id, data)
		b.wantBlob(what+", another worker", id, data)
	}
}

func testEmptyBlob(p *blobRuleTester) {
	h := p.open()
	for what, data := range map[string][]byte{"an empty slice": {}, "a nil slice": nil} {
		id := newBlobID()
		h.mustPut(id, data, time.Time{})
		h.wantBlob(what, id, nil)
	}
}

func testNoSuchBlob(p *blobRuleTester) {
	h := p.open()
	h.wantNoBlob("an id that was never stored", newBlobID())
	id := newBlobID()
	h.mustPut(id, []byte("there"), time.Time{})
	h.wantNoBlob("an id similar to a stored one", id[:len(id)-1]+otherHexDigit(id[len(id)-1]))
}

// otherHexDigit returns a different hexadecimal digit.
func otherHexDigit(digit byte) string {
	if digit == '0' {
		return "1"
	}
	return "0"
}

func testBlobPutIdempotent(p *blobRuleTester) {
	a, b := p.open(), p.open()
	id, data := newBlobID(), randomBytes(10_000)
	for i, h := range []assertingBlobStore{a, b, a} {
		h.mustPut(id, data, futureExpiry().Add(time.Duration(i)*time.Hour))
		b.wantBlob(fmt.Sprintf("after Put %d of the same blob", i+1), id, data)
	}
}

func testBlobIDs(p *blobRuleTester) {
	h := p.open()
	id := newBlobID()
	swapped := otherHexDigit(id[0]) + id[1:] // only the folder differs
	last := id[:len(id)-1] + otherHexDigit(id[len(id)-1])
	for i, id := range []string{id, swapped, last} {
		h.mustPut(id, fmt.Append(nil, "blob ", i), time.Time{})
	}
	for i, id := range []string{id, swapped, last} {
		h.wantBlob("an id that differs in one digit from another", id, fmt.Append(nil, "blob ", i))
	}
	if got, err := h.Get(p.ctx, id[3:]); err == nil { // clients never generate an ID without a folder
		p.errorf("an id without its folder: Get: got %d bytes, want an error", len(got))
	}
}

// futureExpiry returns an expiry time that will not be reached while a rule is running.
func futureExpiry() time.Time { return time.Now().Add(time.Hour).Truncate(time.Second) }

func testBlobRetention(p *blobRuleTester) {
	h := p.open()
	data := randomBytes(1000)
	for what, expires := range map[string]time.Time{
		"no expiry": {}, "in an hour": futureExpiry(), "in 16 days": futureExpiry().Add(16 * 24 * time.Hour),
		"in 90 years": futureExpiry().AddDate(90, 0, 0),
	} {
		id := newBlobID()
		h.mustPut(id, data, expires)
		p.open().wantBlob("a blob that expires: "+what, id, data)
	}
}

func testBlobNoAliasing(p *blobRuleTester) {
	h := p.open()
	id, data := newBlobID(), randomBytes(1000)
	given := bytes.Clone(data)
	h.mustPut(id, given, time.Time{})
	if !bytes.Equal(given, data) {
		p.errorf("Put modified its argument")
	}
	clear(given)
	h.wantBlob("the caller changed the slice after Put", id, data)
	got, err := h.Get(p.ctx, id)
	if err != nil {
		p.fatalf("Get: got error %q, want %d bytes", err, len(data))
	}
	clear(got)
	_ = append(got, 1)
	h.wantBlob("the caller changed the slice that Get returned", id, data)
}

// testConcurrentBlobs has several goroutines write each of a few blobs concurrently while other goroutines read them.
func testConcurrentBlobs(p *blobRuleTester) {
	hs := []assertingBlobStore{p.open(), p.open(), p.open()}
	ids, data := make([]string, 6), make([][]byte, 6)
	for i := range ids {
		ids[i], data[i] = newBlobID(), randomBytes(20_000+i)
	}
	var all sync.WaitGroup
	for n := range 4 * len(ids) {
		h, i := hs[n%len(hs)], n%len(ids)
		all.Go(func() {
			if err := h.Put(p.ctx, ids[i], data[i], futureExpiry()); err != nil {
				p.errorf("concurrent Put: got error %q, want success", err)
				return
			}
			h.wantBlob("after a concurrent Put", ids[i], data[i])
		})
		all.Go(func() {
			got, err := h.Get(p.ctx, ids[i])
			if !errors.Is(err, results.ErrNoBlob) && (err != nil || !bytes.Equal(got, data[i])) {
				p.errorf("concurrent Get: got %s and error %v, want the complete blob or ErrNoBlob",
					diffBytes(got, data[i]), err)
			}
		})
	}
	all.Wait()
}

func testBlobCanceledContext(p *blobRuleTester) {
	h := p.open()
	canceled, cancel := context.WithCancel(p.ctx)
	cancel()
	late, stop := context.WithDeadline(p.ctx, time.Now().Add(-time.Second))
	defer stop()
	there := newBlobID()
	h.mustPut(there, []byte("there"), time.Time{})
	for _, ctx := range []context.Context{canceled, late} {
		what, id := ctx.Err().Error(), newBlobID()
		p.callWithTimeout(what, func() {
			p.wantBlobContextError(what+": Put", h.Put(ctx, id, randomBytes(1000), time.Time{}), ctx.Err())
			_, err := h.Get(ctx, there)
			p.wantBlobContextError(what+": Get", err, ctx.Err())
			_, err = h.Get(ctx, newBlobID())
			p.wantBlobContextError(what+": Get of a missing blob", err, ctx.Err())
		})
		h.wantNoBlob("a Put with "+what, id)
	}
}

// wantBlobContextError checks that err wraps the context error want. err must not also wrap ErrNoBlob, or callers would
// conclude that the result is lost.
func (b *blobRuleTester) wantBlobContextError(what string, err, want error) {
	if !errors.Is(err, want) || errors.Is(err, results.ErrNoBlob) {
		b.errorf("%s: got error %v, want one that wraps %q and is not ErrNoBlob", what, err, want)
	}
}

// testBlobCancelInFlight cancels Put calls in flight. Each blob must be stored either completely or not at all.
func testBlobCancelInFlight(p *blobRuleTester) {
	a, b := p.open(), p.open()
	const tries = 20
	data, random := randomBytes(300_000), p.newRand(0)
	for i := range tries {
		id := newBlobID()
		ctx, cancel := context.WithCancel(p.ctx)
		timer := time.AfterFunc(time.Duration(random.IntN(200*(i+1)))*time.Microsecond, cancel)
		var err error
		p.callWithTimeout("context canceled during Put", func() { err = a.Put(ctx, id, data, futureExpiry()) })
		timer.Stop()
		cancel()
		if err != nil {
			p.wantBlobContextError("context canceled during Put", err, context.Canceled)
		}
		got, gone := b.Get(p.ctx, id)
		switch absent := errors.Is(gone, results.ErrNoBlob); {
		case gone != nil && !absent:
			p.errorf("after a canceled Put: Get: got error %q, want the blob or ErrNoBlob", gone)
		case err == nil && absent:
			p.errorf("a canceled Put reported success but stored nothing")
		case !absent && !slices.Equal(got, data):
			p.errorf("a canceled Put left a partial blob: %s", diffBytes(got, data))
		}
		a.mustPut(id, data, futureExpiry()) // retry, as after a lost response
		b.wantBlob("a retry of a canceled Put", id, data)
	}
}
