package storetest

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"runtime/debug"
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
