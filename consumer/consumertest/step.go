package consumertest

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptrace"
	"sync"
	"sync/atomic"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
)

// maxRepeats limits the points of one kind in one step, because a step may poll.
const maxRepeats = 8

var (
	errOutage  = errors.New("consumertest: the provider is down for one try")
	errCrashed = errors.New("consumertest: the worker has crashed")
)

var _ engine.StepWatcher = (*process)(nil)

// WatchStep checks the context of a step's requests, and adds the points that lie inside the step.
func (p *process) WatchStep(ctx context.Context, step string) (_ context.Context, after func(), _ error) {
	ctx, judgeRequests := p.watchRequests(ctx, step)
	if p.w.crashes == nil {
		return ctx, judgeRequests, nil
	}
	if p.reach(point{fault: outage, where: "in step " + step}) {
		return nil, nil, dedupe.Unavailable(errOutage)
	}
	s := &stepContext{process: p, step: step, returned: make(chan struct{}), attemptEnded: ctx.Done()}
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotFirstResponseByte: s.answerArrives})
	s.Context, s.cancel = context.WithCancelCause(ctx)
	return s, func() {
		close(s.returned)
		judgeRequests()
		p.pass("in step " + step + " after its request")
	}, nil
}

// A stepContext finds the points between two effects of one step. The step's function is the user's own code, so it
// shows its progress only when it gets an HTTP answer, or checks its context.
//
// Both can happen on a library's goroutine, which must not be ended. So a crash here cancels the context, to keep the
// step from its next effect. The handler's goroutine ends when the step's function returns.
type stepContext struct {
	context.Context //nolint:containedctx // It is a context.

	process      *process
	step         string
	cancel       context.CancelCauseFunc
	returned     chan struct{} // closed when the step's function has returned
	attemptEnded <-chan struct{}

	answers, checks atomic.Int32
	firstDone       sync.Once
}

// answerArrives loses the answer to a request that the provider has executed.
func (s *stepContext) answerArrives() {
	if !s.crashesAt("before HTTP answer %d", &s.answers) {
		return
	}
	// Hold the answer back. Otherwise net/http would choose by chance between the answer and the cancellation.
	select {
	case <-s.returned:
	case <-s.attemptEnded:
	}
}

// Err is how a fake checks its context.
func (s *stepContext) Err() error {
	s.check()
	return s.Context.Err()
}

// Done is how a database's driver checks its context. Only the first call is a point. Later ones may come from the
// background while a request is on its way, and that request would then arrive after the finder's answer.
func (s *stepContext) Done() <-chan struct{} {
	s.firstDone.Do(s.check)
	return s.Context.Done()
}

func (s *stepContext) check() { s.crashesAt("at check %d of its context", &s.checks) }

// crashesAt passes the next point of one kind, and reports whether the process has crashed there.
func (s *stepContext) crashesAt(format string, passed *atomic.Int32) bool {
	select {
	case <-s.returned:
		return false
	default:
	}
	n := passed.Add(1)
	where := "in step " + s.step + " " + fmt.Sprintf(format, n)
	if n > maxRepeats || !s.process.reach(point{fault: crash, where: where, mayVary: true}) {
		return false
	}
	s.process.crashed.Store(true)
	s.cancel(errCrashed)
	return true
}
