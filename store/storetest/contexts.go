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

func testCanceledContext(r *ruleTester) {
	s := r.open()
	canceled, cancel := context.WithCancel(r.ctx)
	cancel()
	expired, stop := context.WithDeadline(r.ctx, time.Now().Add(-time.Second))
	defer stop()
	for what, c := range map[string]struct {
		ctx  context.Context //nolint:containedctx // input of a table-driven test
		want error
	}{
		"a canceled context":         {canceled, context.Canceled},
		"a deadline that has passed": {expired, context.DeadlineExceeded},
	} {
		rec := completedRecord(newKey(), fixedTime())
		r.callWithTimeout(what, func() {
			_, err := s.CompareAndSwap(c.ctx, rec.Key, store.AbsentAt(fixedTime()), rec)
			r.wantContextError(what+": CompareAndSwap", err, c.want)
			_, err = s.Load(c.ctx, rec.Key)
			r.wantContextError(what+": Load", err, c.want)
		})
		s.wantStored("a swap with "+what, rec.Key, store.Record{})
		s.mustSwap(store.AbsentAt(fixedTime()), rec)
		r.callWithTimeout(what, func() {
			_, err := s.CompareAndSwap(c.ctx, rec.Key, store.AtRevision(newRevision()), successorRecord(rec))
			r.wantContextError(what+": CompareAndSwap that would be rejected", err, c.want)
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
	const timeout = 15 * time.Second
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()
	select {
	case <-done:
	case <-time.After(timeout):
		r.fatalf("%s: the call did not return within %v", what, timeout)
	}
}

// testCancelInFlight cancels in-flight calls after a random delay. A canceled swap may or may not be applied. If it is,
// the stored record must be intact even if the caller then modifies the record that it passed in.
func testCancelInFlight(r *ruleTester) {
	stores, random := r.openStoreHandles(2), r.newRand(0)
	const tries = 30
	for i := range tries {
		before := claimedRecord(newKey())
		stores[0].mustSwap(store.AbsentAt(fixedTime()), before)
		after := completedRecord(before.Key, fixedTime())
		if i%2 == 0 { // a store may handle large results differently
			after.Result.Body = randomBytes(5000)
		}
		given := after.Clone()
		ctx, cancel := context.WithCancel(r.ctx)
		timer := time.AfterFunc(time.Duration(random.IntN(100*(i+1)))*time.Microsecond, cancel)
		var current store.Record
		var err error
		r.callWithTimeout("context canceled during CompareAndSwap", func() {
			current, err = stores[0].CompareAndSwap(ctx, after.Key, store.AtRevision(before.Revision), given)
		})
		timer.Stop()
		cancel()
		mutateInPlace(given)
		if errors.Is(err, store.ErrConflict) && current.Revision == after.Revision {
			err = nil // the store retried the call
		}
		if err != nil {
			r.wantContextError("context canceled during CompareAndSwap", err, context.Canceled)
		}
		got := stores[1].mustLoad(before.Key)
		switch d := diffRecords(got, after); {
		case err == nil && d != "":
			r.errorf("a canceled CompareAndSwap reported success, but Load returned a different record: %s", d)
		case d != "" && diffRecords(got, before) != "":
			r.errorf("a canceled CompareAndSwap left neither the old record nor the new one: %s", d)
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
func testNoGoroutineLeak(r *ruleTester) {
	const calls, timeout, step = 24, 2 * time.Second, 20 * time.Millisecond
	s, label := r.open(), rand.Text()
	rec := completedRecord(newKey(), fixedTime())
	s.mustSwap(store.AbsentAt(fixedTime()), rec)
	pprof.Do(r.ctx, pprof.Labels("storetest", label), func(context.Context) { // new goroutines inherit the label
		for range calls {
			changed := completedRecord(rec.Key, fixedTime())
			s.mustSwap(store.AtRevision(rec.Revision), changed)
			s.wantConflict("leak check", store.AtRevision(rec.Revision), successorRecord(rec), changed)
			s.wantStored("leak check", rec.Key, changed)
			rec = changed
		}
	})
	n, stack := labeledGoroutines(label)
	// Give goroutines that are about to exit a moment to do so.
	for waited := time.Duration(0); n >= calls && waited < timeout; waited += step {
		select {
		case <-r.ctx.Done():
		case <-time.After(step):
		}
		n, stack = labeledGoroutines(label)
	}
	if n >= calls {
		r.errorf("%d goroutines are still running %v after %d rounds of swap, conflict and load; for example:\n%s",
			n, timeout, calls, stack)
	}
}

// labeledGoroutines returns the number of goroutines with the given pprof label and their most common stack.
func labeledGoroutines(label string) (n int, stack string) {
	var profile strings.Builder
	if err := pprof.Lookup("goroutine").WriteTo(&profile, 1); err != nil {
		return 0, "" // writing to a builder never fails
	}
	_, stacks, _ := strings.Cut(profile.String(), "\n") // skip the header, such as "goroutine profile: total 7"
	maxCount := 0
	for s := range strings.SplitSeq(stacks, "\n\n") {
		if !strings.Contains(s, label) {
			continue
		}
		first, _, _ := strings.Cut(s, " @ ") // identical stacks are listed once, with a count: "24 @ 0x47a0f2 …"
		count, err := strconv.Atoi(first)
		if err != nil {
			count = 1
		}
		if n += count; count > maxCount {
			maxCount, stack = count, s
		}
	}
	return n, stack
}
