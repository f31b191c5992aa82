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

// A caseRunner runs one conformance test against one queue. It collects failures like a [testing.T], but does not fail
// the test itself, because the case may be listed in [Harness.KnownFailures].
type caseRunner struct {
	harness *Harness
	queue   *Queue
	ctx     context.Context //nolint:containedctx // scoped to the test case, like testing.T.Context

	mu      sync.Mutex
	workers []*sourceUnderTest
	caseResult
}

type caseResult struct {
	problems   []string
	skipReason string
}

// run runs the test case against a fresh queue.
func (c contractCase) run(ctx context.Context, harness *Harness) caseResult {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t := &caseRunner{harness: harness, ctx: ctx}
	t.inGoroutine(func() {
		q, err := harness.New(ctx)
		if err != nil || q == nil || q.Open == nil || q.Send == nil {
			t.Fatalf("Harness.New returned %+v, %v; want a queue with Open and Send set", q, err)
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

// hungCallGracePeriod is how long a failed test case waits, on the fake clock, for hung calls to return. A call that
// outlived the synctest bubble would cause a panic and hide the recorded failures.
const hungCallGracePeriod = 24 * time.Hour

func (r *caseRunner) hasProblems() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.problems) > 0
}

// inGoroutine runs f and waits for it. It uses a separate goroutine so that Fatalf and Skipf can call runtime.Goexit.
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

// Errorf records a failure.
func (r *caseRunner) Errorf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.problems = append(r.problems, fmt.Sprintf(format, args...))
}

// Fatalf records a failure and exits the calling goroutine.
func (r *caseRunner) Fatalf(format string, args ...any) {
	r.Errorf(format, args...)
	runtime.Goexit()
}

// Skipf marks the test case as not applicable to this source and exits the calling goroutine.
func (r *caseRunner) Skipf(format string, args ...any) {
	r.mu.Lock()
	r.skipReason = fmt.Sprintf(format, args...)
	r.mu.Unlock()
	runtime.Goexit()
}

func (r *caseRunner) skipUnless(ok bool, reason string) {
	if !ok {
		r.Skipf("%s", reason)
	}
}

// callTimeout is the time limit for calls that should return promptly, either because they have nothing to wait for or
// because their context is done.
const callTimeout = 5 * time.Second

// brokerDelayTolerance is the extra time allowed for a slow broker when the suite runs with a real clock.
const brokerDelayTolerance = 20 * time.Second

// callWithTimeout fails the test case if call does not return within d, so that a hung source cannot hang the suite.
func callWithTimeout[R any](t *caseRunner, what string, d time.Duration, call func() R) R {
	done := make(chan R, 1)
	go func() {
		defer t.recoverPanic()
		done <- call()
	}()
	select {
	case r := <-done:
		return r
	case <-time.After(d):
		t.Fatalf("%s did not return within %v", what, d)
	}
	panic("unreachable")
}

// sleep waits for d. The suite has to sleep because a broker gives no signal when one of its timeouts expires.
func sleep(d time.Duration) { <-time.After(d) }

// wantMinElapsed checks that at least want has elapsed. With a fake clock, it also checks that want was not exceeded by
// more than the broker's resolution.
func (r *caseRunner) wantMinElapsed(since time.Time, want time.Duration) {
	// Measure from the start of the call, because the broker starts counting before the call returns.
	if got := time.Since(since); got < want {
		r.Errorf("the message arrived after %v, want at least %v", got, want)
	} else if r.harness.FakeTime && got > want+r.harness.Resolution {
		r.Errorf("the message arrived after %v, want %v", got, want)
	}
}

// send sends one message per body and returns the message IDs.
func (r *caseRunner) send(bodies ...string) (ids []string) {
	for _, b := range bodies {
		ids = append(ids, r.sendMessage(queue.Message{Body: []byte(b)}))
	}
	return ids
}

// sendToGroup sends n messages to group and returns their IDs.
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

// A goroutineLeakLabel is a pprof label that identifies the goroutines started by one test case. New goroutines inherit
// the label from their parent.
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
