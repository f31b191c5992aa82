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
	tester := &blobRuleTester{ruleTester: &ruleTester{ctx: ctx}, harness: harness}
	return tester.runRule(func() { r.run(tester) })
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

	tester *blobRuleTester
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
	if err := s.Put(s.tester.ctx, id, data, expires); err != nil {
		s.tester.fatalf("Put %s of %d bytes: got error %q, want success", id, len(data), err)
	}
}

// wantBlob checks that the blob under id equals want.
func (s assertingBlobStore) wantBlob(what, id string, want []byte) {
	got, err := s.Get(s.tester.ctx, id)
	switch {
	case err != nil:
		s.tester.errorf("%s: Get: got error %q, want %d bytes", what, err, len(want))
	case !bytes.Equal(got, want):
		s.tester.errorf("%s: Get returned different bytes than were stored: %s", what, diffBytes(got, want))
	}
}

// wantNoBlob checks that no blob exists under id.
func (s assertingBlobStore) wantNoBlob(what, id string) {
	if got, err := s.Get(s.tester.ctx, id); !errors.Is(err, results.ErrNoBlob) {
		s.tester.errorf("%s: Get: got %d bytes and error %v, want an error that wraps ErrNoBlob", what, len(got), err)
	}
}

func diffBytes(got, want []byte) string {
	i := 0
	for i < min(len(got), len(want)) && got[i] == want[i] {
		i++
	}
	return fmt.Sprintf("got %d bytes, want %d; the first difference is at byte %d", len(got), len(want), i)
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

func testBlobRoundTrip(b *blobRuleTester) {
	s1, s2 := b.open(), b.open()
	allBytes := make([]byte, 256)
	for i := range allBytes {
		allBytes[i] = byte(i)
	}
	for what, data := range map[string][]byte{
		"one byte": {0}, "every byte": allBytes, "lines": []byte("a\r\nb\n\n\r"),
		"a gzip header": {0x1f, 0x8b, 0x08, 0}, "text": []byte("zwölf Euro"),
		"70 kB": randomBytes(70_000), "5 MiB and a byte": randomBytes(largeBlobBytes + 1),
	} {
		id := newBlobID()
		s1.mustPut(id, data, time.Time{})
		s1.wantBlob(what, id, data)
		s2.wantBlob(what+", another worker", id, data)
	}
}

func testEmptyBlob(b *blobRuleTester) {
	s := b.open()
	for what, data := range map[string][]byte{"an empty slice": {}, "a nil slice": nil} {
		id := newBlobID()
		s.mustPut(id, data, time.Time{})
		s.wantBlob(what, id, nil)
	}
}

func testNoSuchBlob(b *blobRuleTester) {
	s := b.open()
	s.wantNoBlob("an id that was never stored", newBlobID())
	id := newBlobID()
	s.mustPut(id, []byte("there"), time.Time{})
	s.wantNoBlob("an id similar to a stored one", id[:len(id)-1]+otherHexDigit(id[len(id)-1]))
}

// otherHexDigit returns a different hexadecimal digit.
func otherHexDigit(digit byte) string {
	if digit == '0' {
		return "1"
	}
	return "0"
}

func testBlobPutIdempotent(b *blobRuleTester) {
	s1, s2 := b.open(), b.open()
	id, data := newBlobID(), randomBytes(10_000)
	for i, s := range []assertingBlobStore{s1, s2, s1} {
		s.mustPut(id, data, futureExpiry().Add(time.Duration(i)*time.Hour))
		s2.wantBlob(fmt.Sprintf("after Put %d of the same blob", i+1), id, data)
	}
}

func testBlobIDs(b *blobRuleTester) {
	s := b.open()
	id := newBlobID()
	swapped := otherHexDigit(id[0]) + id[1:] // only the folder differs
	last := id[:len(id)-1] + otherHexDigit(id[len(id)-1])
	for i, id := range []string{id, swapped, last} {
		s.mustPut(id, fmt.Append(nil, "blob ", i), time.Time{})
	}
	for i, id := range []string{id, swapped, last} {
		s.wantBlob("an id that differs in one digit from another", id, fmt.Append(nil, "blob ", i))
	}
	if got, err := s.Get(b.ctx, id[3:]); err == nil { // clients never generate an ID without a folder
		b.errorf("an id without its folder: Get: got %d bytes, want an error", len(got))
	}
}

// futureExpiry returns an expiry time that will not be reached while a rule is running.
func futureExpiry() time.Time { return time.Now().Add(time.Hour).Truncate(time.Second) }

func testBlobRetention(b *blobRuleTester) {
	s := b.open()
	data := randomBytes(1000)
	for what, expires := range map[string]time.Time{
		"no expiry": {}, "in an hour": futureExpiry(), "in 16 days": futureExpiry().Add(16 * 24 * time.Hour),
		"in 90 years": futureExpiry().AddDate(90, 0, 0),
	} {
		id := newBlobID()
		s.mustPut(id, data, expires)
		b.open().wantBlob("a blob that expires: "+what, id, data)
	}
}

func testBlobNoAliasing(b *blobRuleTester) {
	s := b.open()
	id, data := newBlobID(), randomBytes(1000)
	given := bytes.Clone(data)
	s.mustPut(id, given, time.Time{})
	if !bytes.Equal(given, data) {
		b.errorf("Put modified its argument")
	}
	clear(given)
	s.wantBlob("the caller changed the slice after Put", id, data)
	got, err := s.Get(b.ctx, id)
	if err != nil {
		b.fatalf("Get: got error %q, want %d bytes", err, len(data))
	}
	clear(got)
	_ = append(got, 1)
	s.wantBlob("the caller changed the slice that Get returned", id, data)
}

// testConcurrentBlobs has several goroutines write each of a few blobs concurrently while other goroutines read them.
func testConcurrentBlobs(b *blobRuleTester) {
	stores := []assertingBlobStore{b.open(), b.open(), b.open()}
	ids, data := make([]string, 6), make([][]byte, 6)
	for i := range ids {
		ids[i], data[i] = newBlobID(), randomBytes(20_000+i)
	}
	var wg sync.WaitGroup
	for n := range 4 * len(ids) {
		s, i := stores[n%len(stores)], n%len(ids)
		wg.Go(func() {
			if err := s.Put(b.ctx, ids[i], data[i], futureExpiry()); err != nil {
				b.errorf("concurrent Put: got error %q, want success", err)
				return
			}
			s.wantBlob("after a concurrent Put", ids[i], data[i])
		})
		wg.Go(func() {
			got, err := s.Get(b.ctx, ids[i])
			if !errors.Is(err, results.ErrNoBlob) && (err != nil || !bytes.Equal(got, data[i])) {
				b.errorf("concurrent Get: got %s and error %v, want the complete blob or ErrNoBlob",
					diffBytes(got, data[i]), err)
			}
		})
	}
	wg.Wait()
}

func testBlobCanceledContext(b *blobRuleTester) {
	s := b.open()
	canceled, cancel := context.WithCancel(b.ctx)
	cancel()
	expired, stop := context.WithDeadline(b.ctx, time.Now().Add(-time.Second))
	defer stop()
	storedID := newBlobID()
	s.mustPut(storedID, []byte("there"), time.Time{})
	for _, ctx := range []context.Context{canceled, expired} {
		what, id := ctx.Err().Error(), newBlobID()
		b.callWithTimeout(what, func() {
			b.wantBlobContextError(what+": Put", s.Put(ctx, id, randomBytes(1000), time.Time{}), ctx.Err())
			_, err := s.Get(ctx, storedID)
			b.wantBlobContextError(what+": Get", err, ctx.Err())
			_, err = s.Get(ctx, newBlobID())
			b.wantBlobContextError(what+": Get of a missing blob", err, ctx.Err())
		})
		s.wantNoBlob("a Put with "+what, id)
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
func testBlobCancelInFlight(b *blobRuleTester) {
	s1, s2 := b.open(), b.open()
	const tries = 20
	data, random := randomBytes(300_000), b.newRand(0)
	for i := range tries {
		id := newBlobID()
		ctx, cancel := context.WithCancel(b.ctx)
		timer := time.AfterFunc(time.Duration(random.IntN(200*(i+1)))*time.Microsecond, cancel)
		var err error
		b.callWithTimeout("context canceled during Put", func() { err = s1.Put(ctx, id, data, futureExpiry()) })
		timer.Stop()
		cancel()
		if err != nil {
			b.wantBlobContextError("context canceled during Put", err, context.Canceled)
		}
		got, getErr := s2.Get(b.ctx, id)
		switch absent := errors.Is(getErr, results.ErrNoBlob); {
		case getErr != nil && !absent:
			b.errorf("after a canceled Put: Get: got error %q, want the blob or ErrNoBlob", getErr)
		case err == nil && absent:
			b.errorf("a canceled Put reported success but stored nothing")
		case !absent && !slices.Equal(got, data):
			b.errorf("a canceled Put left a partial blob: %s", diffBytes(got, data))
		}
		s1.mustPut(id, data, futureExpiry()) // retry, as after a lost response
		s2.wantBlob("a retry of a canceled Put", id, data)
	}
}
