package storetest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	mathrand "math/rand/v2"
	"reflect"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/store"
)

// This file contains the assertions and sample records shared by the conformance suite's rules. Each rule tests one
// requirement of the [store.Store] contract.

// A ruleTester runs one rule. It collects violations instead of failing the test, because the rule may be listed in
// [Harness.KnownFailures].
type ruleTester struct {
	ctx     context.Context //nolint:containedctx // scoped to one rule, like testing.T's context
	harness Harness

	mu         sync.Mutex
	violations []string
}

// ruleAbortPanic is the panic value that aborts a rule.
type ruleAbortPanic struct{}

// errorf records a problem, up to a limit. It is safe for concurrent use.
func (r *ruleTester) errorf(format string, args ...any) {
	const maxViolations = 10
	r.mu.Lock()
	defer r.mu.Unlock()
	switch len(r.violations) {
	case maxViolations:
		r.violations = append(r.violations, "… and more")
	case maxViolations + 1:
	default:
		r.violations = append(r.violations, fmt.Sprintf(format, args...))
	}
}

// fatalf records a problem and aborts the rule. Call it only from the rule's goroutine.
func (r *ruleTester) fatalf(format string, args ...any) {
	r.errorf(format, args...)
	panic(ruleAbortPanic{})
}

// runRule runs a rule and returns its problems, even if the rule aborts.
func (r *ruleTester) runRule(rule func()) (problems []string) {
	defer func() {
		switch cause := recover().(type) {
		case nil, ruleAbortPanic:
		default:
			r.errorf("panic: %v\n%s", cause, debug.Stack())
		}
		problems = r.problems()
	}()
	rule()
	return nil
}

func (r *ruleTester) problems() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.violations
}

// An assertingStore adds assertions to a store.
type assertingStore struct {
	store.Store

	tester *ruleTester
}

func (r *ruleTester) open() assertingStore {
	s, err := r.harness.Open()
	if err != nil || s == nil {
		r.fatalf("Open: got store %v and error %v, want a store", s, err)
	}
	return assertingStore{s, r}
}

// openStoreHandles opens n handles on the same data.
func (r *ruleTester) openStoreHandles(n int) []assertingStore {
	all := make([]assertingStore, n)
	for i := range all {
		all[i] = r.open()
	}
	return all
}

// mustSwap calls CompareAndSwap and aborts the rule if it fails.
func (s assertingStore) mustSwap(expect store.Precondition, next store.Record) {
	if _, err := s.CompareAndSwap(s.tester.ctx, next.Key, expect, next); err != nil {
		s.tester.fatalf("CompareAndSwap %s, expecting %s: got error %q, want success",
			next.Key, formatPrecondition(expect), err)
	}
}

func (s assertingStore) mustLoad(key store.Key) store.Record {
	rec, err := s.Load(s.tester.ctx, key)
	if err != nil {
		s.tester.fatalf("Load %s: got error %q, want a record", key, err)
	}
	return rec
}

// wantStored checks that the record under key equals want.
func (s assertingStore) wantStored(what string, key store.Key, want store.Record) {
	if d := diffRecords(s.mustLoad(key), want); d != "" {
		s.tester.errorf("%s: Load did not return the expected record: %s", what, d)
	}
}

// wantConflict checks that a swap is rejected and returns want.
func (s assertingStore) wantConflict(what string, expect store.Precondition, next, want store.Record) {
	current, err := s.CompareAndSwap(s.tester.ctx, next.Key, expect, next)
	if !errors.Is(err, store.ErrConflict) {
		s.tester.errorf("%s: CompareAndSwap expecting %s: got error %v, want one that wraps ErrConflict",
			what, formatPrecondition(expect), err)
		return
	}
	if d := diffRecords(current, want); d != "" {
		s.tester.errorf("%s: the conflict did not return the stored record: %s", what, d)
	}
}

func formatPrecondition(p store.Precondition) string {
	if revision, ok := p.Revision(); ok {
		return fmt.Sprintf("revision %q", revision)
	}
	return "absence at " + time.Unix(p.ExpiredBy(), 0).UTC().Format(time.RFC3339)
}

// newKey returns a random, unused key.
func newKey() store.Key {
	return store.Key{Tenant: "acme", Operation: "refund", ID: "storetest-" + rand.Text()}
}

func newRevision() string { return rand.Text() }

// newRand returns a deterministic random generator for the harness's seed and the given stream number. Each goroutine
// needs its own stream.
func (r *ruleTester) newRand(stream int) *mathrand.Rand {
	return mathrand.New(mathrand.NewPCG(r.harness.Seed, uint64(stream))) //nolint:gosec // repeatable on purpose
}

// fixedTime returns a time far in the future, to expose stores that use the wall clock instead of the caller's time.
func fixedTime() time.Time { return time.Date(2087, 12, 1, 12, 0, 0, 0, time.UTC) }

// claimedRecord returns a freshly claimed record, which never expires.
func claimedRecord(key store.Key) store.Record {
	now := fixedTime()
	return store.Record{
		Schema: store.SchemaVersion, Key: key, Fingerprint: "j1:0123456789abcdef", State: store.StateInProgress,
		Revision: newRevision(), CreatedAt: now,
		Recovery: store.Recovery{Mode: store.NoRerun},
		Lease: store.Lease{
			Owner: newRevision(), Fence: now.UnixMilli(), LockedUntil: now.Add(time.Minute), HeartbeatAt: now,
			ClaimedAt: now,
		},
		Retry: store.Retry{Attempt: 1, FirstAttemptAt: now},
	}
}

// completedRecord returns a record with a result and the given expiry.
func completedRecord(key store.Key, expires time.Time) store.Record {
	rec := claimedRecord(key)
	rec.State = store.StateCompleted
	rec.ExpiresAt = expires
	rec.Lease.LockedUntil = time.Time{}
	rec.Steps = []store.Step{
		{Name: "charge", StartedAt: fixedTime()},
		{
			Name: "mail", StartedAt: fixedTime().Add(time.Millisecond),
			State: store.StepCompleted, ProviderID: "m_1", Epoch: 2,
		},
	}
	rec.Labels = map[string]string{"amount": "12.00"}
	rec.Result = &store.Result{
		Status: 201, ContentType: "application/json",
		Headers: map[string]string{"ETag": `"1"`, "Location": "/refunds/1"},
		Body:    []byte(`{"id":9007199254740993}`),
	}
	return rec
}

// successorRecord returns a record that another worker could write over rec.
func successorRecord(rec store.Record) store.Record {
	next := claimedRecord(rec.Key)
	next.State = store.StateRetryable
	next.Reason = "timeout"
	next.Retry.Attempt = 2
	return next
}

// diffRecords describes the fields in which got differs from want, or returns "" if the records are equal. The
// comparison is strict: nil is not equal to empty, and times in different zones are not equal even if they are the same
// instant.
func diffRecords(got, want store.Record) string {
	if reflect.DeepEqual(got, want) {
		return ""
	}
	if want.State == store.StateAbsent && got.State != store.StateAbsent {
		return fmt.Sprintf("got a record with revision %q in state %v, want none", got.Revision, got.State)
	}
	if got.State == store.StateAbsent && want.State != store.StateAbsent {
		return fmt.Sprintf("got no record, want one with revision %q", want.Revision)
	}
	return strings.Join(diffValues("", reflect.ValueOf(got), reflect.ValueOf(want)), "; ")
}

func diffValues(path string, got, want reflect.Value) []string {
	switch {
	case got.Type() == reflect.TypeFor[time.Time]() || got.Type() == reflect.TypeFor[store.Key]():
	case got.Kind() == reflect.Struct:
		var all []string
		for _, f := range reflect.VisibleFields(got.Type()) {
			all = append(all, diffValues(strings.TrimPrefix(path+"."+f.Name, "."),
				got.FieldByIndex(f.Index), want.FieldByIndex(f.Index))...)
		}
		return all
	case got.Kind() == reflect.Pointer && !got.IsNil() && !want.IsNil():
		return diffValues(path, got.Elem(), want.Elem())
	case got.Kind() == reflect.Slice && got.Type().Elem().Kind() == reflect.Struct &&
		got.Len() == want.Len() && got.Len() > 0:
		var all []string
		for i := range got.Len() {
			all = append(all, diffValues(fmt.Sprintf("%s[%d]", path, i), got.Index(i), want.Index(i))...)
		}
		return all
	}
	if reflect.DeepEqual(got.Interface(), want.Interface()) {
		return nil
	}
	return []string{fmt.Sprintf("%s: got %s, want %s", path, formatValue(got), formatValue(want))}
}

// formatValue formats a value for a failure message. It sorts maps and truncates long values.
func formatValue(v reflect.Value) string {
	var s string
	switch x := v.Interface().(type) {
	case []byte:
		if s = fmt.Sprintf("%q", x[:min(len(x), 40)]); x == nil {
			s = "no bytes"
		}
		return fmt.Sprintf("%s (%d bytes)", s, len(x))
	case store.StepState:
		return x.String()
	case map[string]string:
		if x == nil {
			return "no map"
		}
		var pairs []string
		for _, name := range slices.Sorted(maps.Keys(x)) {
			pairs = append(pairs, fmt.Sprintf("%q: %q", name, x[name]))
		}
		s = "{" + strings.Join(pairs, ", ") + "}"
	default:
		s = fmt.Sprintf("%#v", x)
	}
	if t, ok := reflect.TypeAssert[time.Time](v); ok {
		s = t.Format(time.RFC3339Nano)
	}
	const maxBytes = 200
	if len(s) > maxBytes {
		return fmt.Sprintf("%s… (%d bytes)", strings.ToValidUTF8(s[:maxBytes], ""), len(s))
	}
	return s
}
