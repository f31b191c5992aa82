package storetest

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"github.com/claimonce/claimonce/store"
)

func resultRules() []storeRule {
	return []storeRule{
		{
			"bodies",
			"Records round-trip exactly: a body may hold any bytes, and nil, empty and omitted bodies are distinct.",
			testBodiesRoundTrip,
		},
		{
			"large results",
			"Records round-trip exactly: a large body never comes back empty, truncated or mixed up with another.",
			testLargeResults,
		},
		{"too large", "If a record is too large to store, the error wraps ErrTooLarge.", testTooLarge},
		{
			"longest key", "A key within MaxKeyLength and MaxScopeLength can be stored, even with a large result.",
			testLongestKey,
		},
	}
}

// randomBytes returns an incompressible body.
func randomBytes(size int) []byte {
	b := make([]byte, size)
	_, _ = rand.Read(b) // documented never to fail
	return b
}

func testBodiesRoundTrip(r *ruleTester) {
	stores := r.openStoreHandles(2)
	allBytes := make([]byte, 256)
	for i := range allBytes {
		allBytes[i] = byte(i)
	}
	for what, res := range map[string]*store.Result{
		"no result":           nil,
		"an empty result":     {},
		"no body, no headers": {Status: 204},
		"an empty body":       {Status: 200, Body: []byte{}},
		"a single zero byte":  {Status: 200, Body: []byte{0}},
		"every byte":          {Status: 200, Body: allBytes},
		"an empty header map": {Status: 200, Headers: map[string]string{}, Body: []byte("x")},
		"an omitted body":     {Status: 200, Omitted: "too_large"},
		"only a content type": {ContentType: "text/plain"},
		"header names that differ by case, are empty, or have an empty value": {
			Headers: map[string]string{
				"ETag": "1", "etag": "2", "": "no name", "X-Empty": "", "X-Comma": "a, b", "X-Lines": "a\r\nb",
			},
		},
	} {
		rec := completedRecord(newKey(), fixedTime())
		rec.Result = res
		r.roundTrip(what, stores, rec)
	}
}

// testLargeResults tries sizes on both sides of common limits, such as DynamoDB's write unit.
func testLargeResults(r *ruleTester) {
	stores := r.openStoreHandles(2)
	sizes := []int{
		300, 400, 500, 600, 700, 800, 900, 1000, 1023, 1024, 1025, 2048, 4095, 4097, 32 << 10, 64<<10 + 1, 256 << 10,
	}
	for _, size := range sizes {
		rec := completedRecord(newKey(), fixedTime())
		rec.Result.Body = randomBytes(size)
		r.roundTrip(fmt.Sprintf("a body of %d bytes", size), stores, rec)
		rec = completedRecord(newKey(), fixedTime())
		rec.Result.Body = bytes.Repeat([]byte("a"), size)
		r.roundTrip(fmt.Sprintf("a body of %d identical bytes", size), stores, rec)
	}
	rec := completedRecord(newKey(), fixedTime())
	rec.Result.Headers = map[string]string{"Link": strings.Repeat("</refunds/1>, ", 500)}
	r.roundTrip("a header of 7,000 bytes", stores, rec)

	// Two results of the same operation must not get mixed up.
	first := completedRecord(newKey(), fixedTime())
	first.Result.Body = randomBytes(3000)
	second := completedRecord(first.Key, fixedTime())
	second.Lease.Owner = first.Lease.Owner
	second.Result.Body = randomBytes(3000)
	stores[0].mustSwap(store.AbsentAt(fixedTime()), first)
	stores[0].wantConflict("a new result from the same owner is rejected",
		store.AtRevision(newRevision()), second, first)
	stores[1].wantStored("a new result from the same owner was rejected", first.Key, first)
	stores[0].mustSwap(store.AtRevision(first.Revision), second)
	stores[1].wantStored("a new result from the same owner", first.Key, second)
}

// testTooLarge checks that a huge record is either stored or rejected with ErrTooLarge. Both are valid, because the
// contract sets no size limit.
func testTooLarge(r *ruleTester) {
	s := r.open()
	before := claimedRecord(newKey())
	s.mustSwap(store.AbsentAt(fixedTime()), before)
	rec := completedRecord(before.Key, fixedTime())
	rec.Result.Body = randomBytes(3 << 20)
	_, err := s.CompareAndSwap(r.ctx, rec.Key, store.AtRevision(before.Revision), rec)
	switch {
	case err == nil:
		s.wantStored("a body of 3 MiB", rec.Key, rec)
	case !errors.Is(err, store.ErrTooLarge):
		r.errorf("a body of 3 MiB: got error %v, want success or one that wraps ErrTooLarge", err)
	default:
		s.wantStored("a body of 3 MiB was rejected", rec.Key, before)
		small := rec.Clone()
		small.Result = &store.Result{Status: rec.Result.Status, Omitted: "too_large"}
		s.mustSwap(store.AtRevision(before.Revision), small)
		s.wantStored("the completion without its body", rec.Key, small)
	}
}

func testLongestKey(r *ruleTester) {
	stores := r.openStoreHandles(2)
	for what, char := range map[string]string{"in ASCII": "k", "in four-byte characters": "\U0001F600"} {
		key := newKey()
		for _, part := range []*string{&key.Tenant, &key.Operation} {
			*part += strings.Repeat(char, (store.MaxScopeLength-len(*part))/len(char))
		}
		key.ID += strings.Repeat(char, store.MaxKeyLength-len(key.ID)) // the ID is ASCII, so len counts characters
		r.roundTrip("the longest key "+what, stores, claimedRecord(key))

		rec := completedRecord(key, fixedTime())
		rec.Key.ID = key.ID[:len(key.ID)-len(char)] + "z"
		rec.Result.Body = randomBytes(3000)
		r.roundTrip("the longest key with a large result, "+what, stores, rec)
	}
}

func noAliasingRules() []storeRule {
	return []storeRule{
		{
			"leaves what it is given",
			"CompareAndSwap must not modify next, because the caller may retry the same call.",
			testInputNotModified,
		},
		{"copies what it is given", "A store must not retain a slice or map passed to it.", testCopiesInput},
		{"copies what it returns", "A store must not retain a slice or map that it returns.", testCopiesOutput},
	}
}

// mutateInPlace modifies all memory that a record points to.
func mutateInPlace(rec store.Record) {
	for i := range rec.Steps {
		rec.Steps[i] = store.Step{Name: "spoiled"}
	}
	clear(rec.Labels)
	if rec.Result == nil {
		return
	}
	rec.Result.Status = 999
	clear(rec.Result.Body)
	if rec.Result.Headers != nil {
		rec.Result.Headers["ETag"], rec.Result.Headers["Spoiled"] = "spoiled", "yes"
	}
}

// resultBodyVariants returns records with a small and a large result body, which a store may handle differently.
func resultBodyVariants() map[string]store.Record {
	small, large := completedRecord(newKey(), fixedTime()), completedRecord(newKey(), fixedTime())
	large.Result.Body = randomBytes(5000)
	return map[string]store.Record{"a small result": small, "a large result": large}
}

func testInputNotModified(r *ruleTester) {
	s := r.open()
	for what, want := range resultBodyVariants() {
		given := want.Clone()
		s.mustSwap(store.AbsentAt(fixedTime()), given)
		if d := diffRecords(given, want); d != "" {
			r.errorf("%s was changed by CompareAndSwap: %s", what, d)
		}
		given = want.Clone()
		_, _ = s.CompareAndSwap(r.ctx, given.Key, store.AtRevision(newRevision()), given)
		if d := diffRecords(given, want); d != "" {
			r.errorf("%s was changed by a CompareAndSwap that was rejected: %s", what, d)
		}
	}
}

func testCopiesInput(r *ruleTester) {
	s := r.open()
	for what, want := range resultBodyVariants() {
		given := want.Clone()
		s.mustSwap(store.AbsentAt(fixedTime()), given)
		mutateInPlace(given)
		s.wantStored(what+" was changed by its caller after it was written", want.Key, want)

		given = successorRecord(want)
		given.Steps, given.Labels, given.Result = want.Clone().Steps, want.Clone().Labels, want.Clone().Result
		_, _ = s.CompareAndSwap(r.ctx, given.Key, store.AtRevision(newRevision()), given)
		mutateInPlace(given)
		s.wantStored(what+" was changed by its caller after a rejected write", want.Key, want)
	}
}

func testCopiesOutput(r *ruleTester) {
	s := r.open()
	for what, want := range resultBodyVariants() {
		given := want.Clone()
		returned, err := s.CompareAndSwap(r.ctx, want.Key, store.AbsentAt(fixedTime()), given)
		if err != nil {
			r.fatalf("CompareAndSwap on a new key: got error %q, want success", err)
		}
		mutateInPlace(returned)
		s.wantStored(what+" was modified through CompareAndSwap's result", want.Key, want)
		mutateInPlace(s.mustLoad(want.Key))
		s.wantStored(what+" was modified through Load's result", want.Key, want)
		current, err := s.CompareAndSwap(r.ctx, want.Key, store.AtRevision(newRevision()), successorRecord(want))
		if !errors.Is(err, store.ErrConflict) {
			r.fatalf("CompareAndSwap at another revision: got error %v, want one that wraps ErrConflict", err)
		}
		mutateInPlace(current)
		s.wantStored(what+" was modified through a conflict's result", want.Key, want)
		current, _ = s.CompareAndSwap(r.ctx, want.Key, store.AbsentAt(expiryIgnoredByTTL()), given.Clone())
		mutateInPlace(current)
		s.wantStored(what+" was modified through a repeated CompareAndSwap's result", want.Key, want)
	}
}
