package storetest

import (
	"context"
	"crypto/rand"
	"errors"
	"runtime/pprof"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/store"
)

func cancellationRules() []storeRule {
	return []storeRule{
		{
			"ended context", "If the context is done, all methods promptly return an error that wraps ctx.Err().",
			testCanceledContext,
		},
		{
			"context ends during a call",
			"All methods return promptly when the context is canceled, and leave no partial write.",
			testCancelInFlight,
		},
	}
}

func testCanceledContext(p *ruleTester) {
	h := p.open()
	canceled, cancel := context.WithCancel(p.ctx)
	cancel()
	late, stop := context.WithDeadline(p.ctx, time.Now().Add(-time.Second))
	defer stop()
	for what, c := range map[string]struct {
		ctx  context.Context //nolint:containedctx // input of a table-driven test
		want error
	}{
		"a canceled context":         {canceled, context.Canceled},
		"a deadline that has passed": {late, context.DeadlineExceeded},
	} {
		rec := completedRecord(newKey(), fixedTime())
		p.callWithTimeout(what, func() {
			_, err := h.CompareAndSwap(c.ctx, rec.Key, store.AbsentAt(fixedTime()), rec)
			p.wantContextError(what+": CompareAndSwap", err, c.want)
			_, err = h.Load(c.ctx, rec.Key)
			p.wantContextError(what+": Load", err, c.want)
		})
		h.wantStored("a swap with "+what, rec.Key, store.Record{})
		h.mustSwap(store.AbsentAt(fixedTime()), rec)
		p.callWithTimeout(what, func() {
			_, err := h.CompareAndSwap(c.ctx, rec.Key, store.AtRevision(newRevision()), successorRecord(rec))
			p.wantContextError(what+": CompareAndSwap that would be rejected", err, c.want)
		})
	}
}

// wantContextError checks that err wraps the context error want. err must not also wrap ErrConflict, or callers would
// mistake it for a definite rejection by the store.
func (r *ruleTester) wantContextError(what string, err, want error) {
	if !errors.Is(err, want) || errors.Is(err, store.ErrConflict) {
		r.errorf("%s: got error %v, want one that wraps %q and is not a conflict", what, err, want)
	}
}

// callWithTimeout fails the rule if f hangs.
func (r *ruleTester) callWithTimeout(what string, f func()) {
	const patience = 15 * time.Second
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
	case <-time.After(patience):
		r.fatalf("%s: the call did not return within %v", what, patience)
	}
}

// testCancelInFlight cancels in-flight calls after a random delay. A canceled swap may or may not be applied. If it is,
// the stored record must be intact even if the caller then modifies the record that it passed in.
func testCancelInFlight(p *ruleTester) {
	hs, random := p.openStoreHandles(2), p.newRand(0)
	const tries = 30
	for i := range tries {
		before := claimedRecord(newKey())
		hs[0].mustSwap(store.AbsentAt(fixedTime()), before)
		after := completedRecord(before.Key, fixedTime())
		if i%2 == 0 { // a store may handle large results differently
			after.Result.Body = randomBytes(5000)
		}
		given := after.Clone()
		ctx, cancel := context.WithCancel(p.ctx)
		timer := time.AfterFunc(time.Duration(random.IntN(100*(i+1)))*time.Microsecond, cancel)
		var shown store.Record
		var err error
		p.callWithTimeout("context canceled during CompareAndSwap", func() {
			shown, err = hs[0].CompareAndSwap(ctx, after.Key, store.AtRevision(before.Revision), given)
		})
		timer.Stop()
		cancel()
		mutateInPlace(given)
		if errors.Is(err, store.ErrConflict) && shown.Revision == after.Revision {
			err = nil // the store retried the call
		}
		if err != nil {
			p.wantContextError("context canceled during CompareAndSwap", err, context.Canceled)
		}
		got := hs[1].mustLoad(before.Key)
		switch d := diffRecords(got, after); {
		case err == nil && d != "":
			p.errorf("a canceled CompareAndSwap reported success, but Load returned a different record: %s", d)
		case d != "" && diffRecords(got, before) != "":
			p.errorf("a canceled CompareAndSwap left neither the old record nor the new one: %s", d)
		}
	}
}

func goroutineLeakRules() []storeRule {
	return []storeRule{
		{"goroutines", "A store does not start goroutines, so its calls must not leak any.", testNoGoroutineLeak},
	}
}

// testNoGoroutineLeak checks that calls do not leak goroutines. It cannot distinguish the store's goroutines from those
// that serve the database client's connections, so it relies on the count: a client needs only a few for sequential
// calls, whereas a leaking store leaves one behind per call.
func testNoGoroutineLeak(p *ruleTester) {
	const calls, patience, step = 24, 2 * time.Second, 20 * time.Millisecond
	h, label := p.open(), rand.Text()
	rec := completedRecord(newKey(), fixedTime())
	h.mustSwap(store.AbsentAt(fixedTime()), rec)
	pprof.Do(p.ctx, pprof.Labels("storetest", label), func(context.Context) { // new goroutines inherit the label
		for range calls {
			changed := completedRecord(rec.Key, fixedTime())
			h.mustSwap(store.AtRevision(rec.Revision), changed)
			h.wantConflict("leak check", store.AtRevision(rec.Revision), successorRecord(rec), changed)
			h.wantStored("leak check", rec.Key, changed)
			rec = changed
		}
	})
	n, stack := labeledGoroutines(label)
	// Give goroutines that are about to exit a moment to do so.
	for waited := time.Duration(0); n >= calls && waited < patience; waited += step {
		select {
		case <-p.ctx.Done():
		case <-time.After(step):
		}
		n, stack = labeledGoroutines(label)
	}
	if n >= calls {
		p.errorf("%d goroutines are still running %v after %d rounds of swap, conflict and load; for example:\n%s",
			n, patience, calls, stack)
	}
}

// labeledGoroutines returns the number of goroutines with the given pprof label and their most common stack.
func labeledGoroutines(label string) (n int, stack string) {
	var all strings.Builder
	if err := pprof.Lookup("goroutine").WriteTo(&all, 1); err != nil {
		return 0, "" // writing to a builder never fails
	}
	_, kinds, _ := strings.Cut(all.String(), "\n") // skip the header, such as "goroutine profile: total 7"
	most := 0
	for s := range strings.SplitSeq(kinds, "\n\n") {
		if !strings.Contains(s, label) {
			continue
		}
		first, _, _ := strings.Cut(s, " @ ") // identical stacks are listed once, with a count: "24 @ 0x47a0f2 …"
		same, err := strconv.Atoi(first)
		if err != nil {
			same = 1
		}
		if n += same; same > most {
			most, stack = same, s
		}
	}
	return n, stack
}
