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

// A probe runs one rule and collects its problems, so that rules work both in tests and in programs.
type probe struct {
	ctx context.Context //nolint:containedctx // of the rule, as a test has one
	rig Rig

	mu    sync.Mutex
	found []string
}

// stopped is the panic value that aborts a rule.
type stopped struct{}

// errorf records a problem, up to a limit. It is safe for concurrent use.
func (p *probe) errorf(format string, args ...any) {
	const enough = 10
	p.mu.Lock()
	defer p.mu.Unlock()
	switch len(p.found) {
	case enough:
		p.found = append(p.found, "… and more")
	case enough + 1:
	default:
		p.found = append(p.found, fmt.Sprintf(format, args...))
	}
}

// fatalf records a problem and aborts the rule. Call it only from the rule's goroutine.
func (p *probe) fatalf(format string, args ...any) {
	p.errorf(format, args...)
	panic(stopped{})
}

// problemsOf runs a rule and returns its problems, even if the rule aborts.
func (p *probe) problemsOf(rule func()) (found []string) {
	defer func() {
		switch cause := recover().(type) {
		case nil, stopped:
		default:
			p.errorf("panic: %v\n%s", cause, debug.Stack())
		}
		found = p.problems()
	}()
	rule()
	return nil
}

func (p *probe) problems() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.found
}

// A handle adds assertions to a store.
type handle struct {
	store.Store

	p *probe
}

func (p *probe) open() handle {
	s, err := p.rig.Open()
	if err != nil || s == nil {
		p.fatalf("Open: got store %v and error %v, want a store", s, err)
	}
	return handle{s, p}
}

// handles opens n handles on the same data.
func (p *probe) handles(n int) []handle {
	all := make([]handle, n)
	for i := range all {
		all[i] = p.open()
	}
	return all
}

// swap ends the rule on any error.
func (h handle) swap(expect store.Expect, next store.Record) {
	if _, err := h.Swap(h.p.ctx, next.Key, expect, next); err != nil {
		h.p.fatalf("Swap %s, expecting %s: got error %q, want success", next.Key, expectation(expect), err)
	}
}

func (h handle) load(key store.Key) store.Record {
	rec, err := h.Load(h.p.ctx, key)
	if err != nil {
		h.p.fatalf("Load %s: got error %q, want a record", key, err)
	}
	return rec
}

// stored checks that the record under key equals want.
func (h handle) stored(what string, key store.Key, want store.Record) {
	if d := diff(h.load(key), want); d != "" {
		h.p.errorf("%s: Load differs from what was written: %s", what, d)
	}
}

// conflict checks that a swap is refused and returns want.
func (h handle) conflict(what string, expect store.Expect, next, want store.Record) {
	current, err := h.Swap(h.p.ctx, next.Key, expect, next)
	if !errors.Is(err, store.ErrConflict) {
		h.p.errorf("%s: Swap expecting %s: got error %v, want one that wraps ErrConflict",
			what, expectation(expect), err)
		return
	}
	if d := diff(current, want); d != "" {
		h.p.errorf("%s: the conflict did not return the stored record: %s", what, d)
	}
}

func expectation(e store.Expect) string {
	if revision, ok := e.Revision(); ok {
		return fmt.Sprintf("revision %q", revision)
	}
	return "absence at " + time.Unix(e.ExpiredBy(), 0).UTC().Format(time.RFC3339)
}

// newKey returns a random, unused key.
func newKey() store.Key {
	return store.Key{Tenant: "acme", Operation: "refund", ID: "storetest-" + rand.Text()}
}

func newRevision() string { return rand.Text() }

// random returns one of the sequences that the rig's seed stands for. Each goroutine needs its own stream.
func (p *probe) random(stream int) *mathrand.Rand {
	return mathrand.New(mathrand.NewPCG(p.rig.Seed, uint64(stream))) //nolint:gosec // repeatable on purpose
}

// noon is far from the present, which exposes a store that reads the clock.
func noon() time.Time { return time.Date(2087, 12, 1, 12, 0, 0, 0, time.UTC) }

// claimed returns a freshly claimed record, which never expires.
func claimed(key store.Key) store.Record {
	now := noon()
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

// completed returns a record with a result and the given expiry.
func completed(key store.Key, expires time.Time) store.Record {
	rec := claimed(key)
	rec.State = store.StateCompleted
	rec.ExpiresAt = expires
	rec.Lease.LockedUntil = time.Time{}
	rec.Steps = []store.Step{
		{Name: "charge", StartedAt: noon()},
		{
			Name: "mail", StartedAt: noon().Add(time.Millisecond),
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

// next returns a record that another worker could write over rec.
func next(rec store.Record) store.Record {
	n := claimed(rec.Key)
	n.State = store.StateRetryable
	n.Reason = "timeout"
	n.Retry.Attempt = 2
	return n
}

// diff names the fields in which got differs from want, with both values, or returns "". The comparison is strict: nil
// differs from empty, and the same instant differs between time zones.
func diff(got, want store.Record) string {
	if reflect.DeepEqual(got, want) {
		return ""
	}
	if want.State == store.StateAbsent && got.State != store.StateAbsent {
		return fmt.Sprintf("got a record of revision %q in state %v, want none", got.Revision, got.State)
	}
	if got.State == store.StateAbsent && want.State != store.StateAbsent {
		return fmt.Sprintf("got none, want the record of revision %q", want.Revision)
	}
	return strings.Join(differences("", reflect.ValueOf(got), reflect.ValueOf(want)), "; ")
}

func differences(path string, got, want reflect.Value) []string {
	switch {
	case got.Type() == reflect.TypeFor[time.Time]() || got.Type() == reflect.TypeFor[store.Key]():
	case got.Kind() == reflect.Struct:
		var all []string
		for _, f := range reflect.VisibleFields(got.Type()) {
			all = append(all, differences(strings.TrimPrefix(path+"."+f.Name, "."),
				got.FieldByIndex(f.Index), want.FieldByIndex(f.Index))...)
		}
		return all
	case got.Kind() == reflect.Pointer && !got.IsNil() && !want.IsNil():
		return differences(path, got.Elem(), want.Elem())
	case got.Kind() == reflect.Slice && got.Type().Elem().Kind() == reflect.Struct &&
		got.Len() == want.Len() && got.Len() > 0:
		var all []string
		for i := range got.Len() {
			all = append(all, differences(fmt.Sprintf("%s[%d]", path, i), got.Index(i), want.Index(i))...)
		}
		return all
	}
	if reflect.DeepEqual(got.Interface(), want.Interface()) {
		return nil
	}
	return []string{fmt.Sprintf("%s: got %s, want %s", path, short(got), short(want))}
}

// short formats a value for a failure message. It sorts maps and truncates long values.
func short(v reflect.Value) string {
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
	const enough = 200
	if len(s) > enough {
		return fmt.Sprintf("%s… (%d bytes)", strings.ToValidUTF8(s[:enough], ""), len(s))
	}
	return s
}
