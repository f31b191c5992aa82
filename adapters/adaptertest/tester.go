package adaptertest

import (
	"context"
	"crypto/rand"
	"fmt"
	"runtime"
	"runtime/debug"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// A caseRunner runs one conformance test of a queue.Source on one queue.
// It records problems like a [testing.T] but fails no test, because [Harness.KnownFailures] may excuse them.
type caseRunner struct {
	harness *Harness
	queue   *Queue
	ctx     context.Context //nolint:containedctx // lives as long as the test case is checked, like a test's own

	mu      sync.Mutex
	workers []*sourceUnderTest
	caseResult
}

type caseResult struct {
	problems   []string
	skipReason string // the reason for skipping
}

// run checks a test case on a queue of its own.
func (c contractCase) run(ctx context.Context, harness *Harness) caseResult {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t := &caseRunner{harness: harness, ctx: ctx}
	t.inGoroutine(func() {
		q, err := harness.New(ctx)
		if err != nil || q == nil || q.Open == nil || q.Send == nil {
			t.Fatalf("the harness's queue: got %+v, %v, want one with Open and Send", q, err)
		}
		t.queue = q
		c.check(t)
	})
	t.inGoroutine(t.closeAllSources)
	cancel()
	if harness.FakeTime && t.hasProblems() {
		sleep(hungCallGracePeriod)
	}
	t.mu.Lock() // a hanging call may still report a problem
	defer t.mu.Unlock()
	return caseResult{slices.Clone(t.problems), t.skipReason}
}

// hungCallGracePeriod gives hanging calls time to end.
// A call that outlives its synctest bubble, where this wait takes no real time, causes a panic, which hides the
// findings.
const hungCallGracePeriod = 24 * time.Hour

func (r *caseRunner) hasProblems() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.problems) > 0
}

// inGoroutine runs f in its own goroutine, which Fatalf and Skipf can end.
func (r *caseRunner) inGoroutine(f func()) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer r.recoverPanic()
		f()
	}()
	<-done
}

func (r *caseRunner) recoverPanic() {
	if v := recover(); v != nil {
		r.Errorf("panic: %v\n%s", v, debug.Stack())
	}
}

// Errorf records a finding.
func (r *caseRunner) Errorf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.problems = append(r.problems, fmt.Sprintf(format, args...))
}

// Fatalf records a finding and ends the calling goroutine.
func (r *caseRunner) Fatalf(format string, args ...any) {
	r.Errorf(format, args...)
	runtime.Goexit()
}

// Skipf ends the check because the test case does not apply to this source.
func (r *caseRunner) Skipf(format string, args ...any) {
	r.mu.Lock()
	r.skipReason = fmt.Sprintf(format, args...)
	r.mu.Unlock()
	runtime.Goexit()
}

// skipUnless skips the check unless ok is true.
func (r *caseRunner) skipUnless(ok bool, what string) {
	if !ok {
		r.Skipf("%s", what)
	}
}

// callTimeout limits a call that has nothing to wait for, or whose context has ended.
const callTimeout = 5 * time.Second

// brokerDelayTolerance is how late a broker may be on real time.
const brokerDelayTolerance = 20 * time.Second

// callWithTimeout fails the check if a call does not return within d. A hanging source must not hang the suite.
func callWithTimeout[R any](t *caseRunner, what string, d time.Duration, call func() R) R {
	done := make(chan R, 1)
	go func() {
		defer t.recoverPanic()
		done <- call()
	}()
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case r := <-done:
		return r
	case <-timer.C:
		t.Fatalf("%s has not returned after %v", what, d)
	}
	panic("unreachable")
}

// sleep waits for d. The broker's timeouts offer no event to wait for.
func sleep(d time.Duration) { <-time.After(d) }

// wantMinElapsed fails if less than want has passed. On fake time it also fails if the event came late.
func (r *caseRunner) wantMinElapsed(since time.Time, want time.Duration) {
	// Measure from the start of the call, because the broker starts counting before the call returns.
	if got := time.Since(since); got < want {
		r.Errorf("the message arrived after %v, want at least %v", got, want)
	} else if r.harness.FakeTime && got > want+r.harness.Resolution {
		r.Errorf("the message arrived after %v, want %v", got, want)
	}
}

// send sends messages with these bodies.
func (r *caseRunner) send(bodies ...string) (ids []string) {
	for _, b := range bodies {
		ids = append(ids, r.sendMessage(queue.Message{Body: []byte(b)}))
	}
	return ids
}

// sendToGroup sends n messages of a group.
func (r *caseRunner) sendToGroup(group string, n int) (ids []string) {
	for i := range n {
		ids = append(ids, r.sendMessage(queue.Message{Group: group, Body: fmt.Append(nil, group, " ", i)}))
	}
	return ids
}

func (r *caseRunner) sendMessage(m queue.Message) string {
	id, err := r.queue.Send(r.ctx, m)
	if err != nil {
		r.Fatalf("the harness cannot send %.60q with %d attributes: %v", m.Body, len(m.Attributes), err)
	}
	return id
}

const goroutineLabelKey = "adaptertest"

// A goroutineLeakLabel is a profiler label. Goroutines inherit it, so it tells one check's goroutines from all others.
type goroutineLeakLabel string

func newGoroutineLabel() goroutineLeakLabel { return goroutineLeakLabel(rand.Text()) }

// run applies the label only while f runs.
func (l goroutineLeakLabel) run(ctx context.Context, f func()) {
	pprof.Do(ctx, pprof.Labels(goroutineLabelKey, string(l)), func(context.Context) { f() })
}

// leakedStacks returns the stacks of the labeled goroutines.
// It skips idle HTTP connections, which the application owns.
func (l goroutineLeakLabel) leakedStacks() (stacks []string) {
	var all strings.Builder
	if err := pprof.Lookup("goroutine").WriteTo(&all, 1); err != nil {
		return []string{err.Error()}
	}
	for stack := range strings.SplitSeq(all.String(), "\n\n") {
		if strings.Contains(stack, string(l)) && !strings.Contains(stack, "net/http.(*persistConn)") {
			stacks = append(stacks, stack)
		}
	}
	return stacks
}
