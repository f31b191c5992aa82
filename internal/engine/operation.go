package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/logkey"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// An Operation is a claim that this process owns. Handlers see it as a dedupe.Operation.
//
// It serves one attempt: [Operation.Start], [Operation.Call] and [Operation.Finish] run once each, in that order.
// Meanwhile the heartbeat, and any goroutine of the handler, use it too.
//
// Invariants:
//   - Every write carries owner. Once the record has another owner, the rules refuse all of them.
//   - Only one write is under way at a time, and each starts from rec.
//   - A step's effect starts only after the rules have accepted its Begin or its claim has marked it, and while trust
//     has time left.
//   - A step's end waits in ends until a write has carried it. So the rules' view of the steps is rec plus ends.
//   - Once ended is set, no step begins, and no message or transaction joins the completion.
type Operation struct {
	// These fields do not change once the handler has started.
	ledger      *Ledger
	key         store.Key
	owner       string
	messageID   string
	unaddressed func(*store.Record) string // set only for an HTTP request
	claim       *store.Record              // the record at the time of the claim
	claimedAt   time.Time
	stepWait    time.Duration // see LimitStepWrites

	trust     trust
	stepCalls atomic.Int32 // calls of Step that have not returned

	// These fields belong to the goroutine that calls Start, Call and Finish.
	beat       *heartbeat   // nil if the handler must not start
	res        store.Result // res and err are the handler's return
	err        error
	conditions Conditions

	// writing allows one write at a time, so that a renewal cannot conflict with the completion.
	// It guards the fields below it.
	writing writeLock
	rec     *store.Record // as this owner has last written it
	tokens  tokens        // left over from the claim
	ends    []store.Step  // what has become of the steps since the last write
	wroteAt time.Time     // when the last successful write was first sent, by this machine's clock

	mu         sync.Mutex // guards the fields below it
	steps      stepsRun
	additions  *store.Result // see Amend and Restrict
	tx         store.Transaction
	ended      bool // the handler has returned, or was abandoned
	onRejected func(error) error
	setupFault *SetupFault
}

func newOperation(l *Ledger, rec *store.Record, started time.Time) *Operation {
	op := &Operation{
		ledger: l, key: rec.Key, owner: rec.Lease.Owner, claim: rec, claimedAt: started,
		rec: rec, wroteAt: started,
	}
	op.trust.extend(started, l.cfg.Lease-l.cfg.OwnerMargin)
	return op
}

// Key is the operation's key.
func (op *Operation) Key() store.Key { return op.key }

// Attempt is the number of this attempt, from 1.
func (op *Operation) Attempt() int { return op.claim.Retry.Attempt }

// Fence rises with every claim of the key.
func (op *Operation) Fence() int64 { return op.claim.Lease.Fence }

// Ledger is the ledger that runs the operation.
func (op *Operation) Ledger() *Ledger { return op.ledger }

// errStorePanicked is not retried: the same call would panic again.
var errStorePanicked = errors.New("the store panicked")

// write applies one of the owner's events. It turns a panic of the store into an error. Otherwise the panic would end
// the process during a renewal, or lose the handler's outcome.
func (op *Operation) write(
	ctx context.Context, ev rules.Event, again func(int) bool, tried *casAttempts,
) (w *applied, err error) {
	defer func() {
		if v := recover(); v != nil {
			op.log().ErrorContext(ctx, "the store panicked",
				"event", ev.Name(), "panic", guard.Text(v), "stack", string(debug.Stack()))
			w, err = tried.last.unchanged(op.rec), fmt.Errorf("%w with %s", errStorePanicked, guard.Text(v))
		}
	}()
	tried.own = op.rec
	tried.tokens = op.tokens
	defer func() { op.tokens = tried.tokens }()
	return op.ledger.advance(context.WithValue(ctx, ownersWrite{}, true), op.rec, sameEvent(ev), again, tried)
}

type ownersWrite struct{}

// IsOwnersWrite reports whether a store's call comes from an attempt that this process has claimed.
// The record cannot tell, because whoever ends an abandoned attempt writes its owner's token too.
func IsOwnersWrite(ctx context.Context) bool { return ctx.Value(ownersWrite{}) != nil }

func (op *Operation) wrap(call string, err error) error {
	return &Error{Op: call, Key: op.key, Err: err}
}

func (op *Operation) log() *slog.Logger { return op.ledger.logFor(op.key) }

func (l *Ledger) logFor(key store.Key) *slog.Logger {
	return l.cfg.Logger.With("operation", key.Operation, l.KeyAttr(key))
}

// KeyAttr names a key in a log line.
func (l *Ledger) KeyAttr(key store.Key) slog.Attr { return logkey.Attr(key, l.cfg.LogRawKeys) }

// A Handler performs an operation. Its error decides what happens next: see verdict.go.
//
// After an error the result is ignored, unless the error is [Permanent] and the result has a Status. The result is then
// stored with the failure, as the answer for duplicates.
type Handler func(ctx context.Context, op *Operation) (store.Result, error)

// Run is [Operation.Start], [Operation.Call] and [Operation.Finish] for callers that supervise nothing.
// The handler gets its own goroutine, so that Run returns even after runtime.Goexit.
func (op *Operation) Run(ctx context.Context, handler Handler) (r Report) {
	if handlerCtx, _ := op.Start(ctx); handlerCtx != nil {
		done := make(chan struct{})
		go func() {
			defer close(done)
			op.Call(handlerCtx, handler)
		}()
		<-done
	}
	op.Finish(ctx, Conditions{}, &r)
	return r
}

// Start begins to renew the lease. It returns the handler's context and the function that ends it.
// Call it once, soon after the claim, and always follow it with Finish.
//
// If ctx or the lease has already ended, Start returns nil. The handler must not run then, and no attempt is counted.
func (op *Operation) Start(ctx context.Context) (context.Context, context.CancelCauseFunc) {
	if err := op.checkStart(ctx); err != nil {
		op.err = &neverStartedError{err}
		return nil, nil
	}
	ctx, cancel := context.WithCancelCause(ctx)
	op.beat = op.startHeartbeat(ctx, cancel)
	return ctx, cancel
}

// StopRenewing lets a test end a started run as the death of its process would: the lease runs out, and no outcome is
// recorded. It takes the place of Finish.
func (op *Operation) StopRenewing() { op.beat.stop() }

// Call runs the handler on this goroutine. A panic or runtime.Goexit counts as the handler's error.
func (op *Operation) Call(ctx context.Context, handler Handler) {
	defer func() {
		if v := recover(); v != nil {
			op.err = &outcome.PanicError{Value: v, Stack: debug.Stack()}
		}
	}()
	op.err = errGoexit // This stays if the handler neither returns nor panics.
	res, err := handler(ctx, op)
	op.res, op.err = res, guard.Readable(err)
}

// Conditions are what a worker knows about a run. All are optional.
type Conditions struct {
	// Revoked says that the broker has taken the message back. A failed attempt is then not counted.
	Revoked bool
	// TimedOut is set if the handler's time limit has ended its context. A failed attempt then counts, even if a stop
	// or a revocation came later.
	TimedOut error
	// Probe marks a run during a likely outage. Any error but a panic is then a refusal, as [Unavailable] is.
	Probe bool
	// WatchesSetup says that the worker acts on [Report].Setup. Such an attempt is then not counted.
	WatchesSetup bool
	// Grace is the context for writing the outcome. It must end OutcomeTimeout after the run's context.
	// Runs can share it, to save allocations.
	Grace context.Context //nolint:containedctx // It serves one call.
	// Unwritten gets the error while the outcome cannot be written, and nil when the retries end. It must not block.
	Unwritten func(err error)
	// Calls hears of the notice of [GiveUp], so that the worker sees one that hangs. It may be nil.
	Calls CallWatcher
}

// A CallWatcher is told when a call of the application begins and ends. The call should end soon after ctx.
type CallWatcher interface {
	StartCall(ctx context.Context)
	EndCall()
}

// Finish records the outcome and fills r. ctx is the context that Start got.
//
// It retries until the store accepts or refuses the outcome, even after the lease has ended.
// It gives up OutcomeTimeout after ctx ends.
func (op *Operation) Finish(ctx context.Context, c Conditions, r *Report) {
	if op.beat == nil {
		op.recordOutcome(ctx, nil, op.err, r)
		return
	}
	defer op.beat.stop() // After a panic, a leftover heartbeat would hold the lease for ever.
	op.conditions = c
	res, err := &op.res, op.end(doubtIfCutShort(op.beat.ctx, op.err))
	switch {
	case err == nil:
		op.warnIfMissed(ctx)
		op.finishResult(ctx, res) // A large result may take a while, so the heartbeat is still running.
	case c.TimedOut != nil:
		err = afterTimeout(err, c.TimedOut)
	case c.Revoked || errors.Is(context.Cause(op.beat.ctx), outcome.ErrDraining):
		err = &interruptedError{err}
	}
	if v, _ := classify(err); v == verdictPermanent && res.Status != 0 {
		op.finishResult(ctx, res)
		res.Outgoing = nil
	}
	op.beat.stop()
	op.recordOutcome(ctx, res, err, r)
	op.notifyIfGivenUp(ctx, r)
}

// checkStart says why the handler must not start.
func (op *Operation) checkStart(ctx context.Context) error {
	switch {
	case op.trust.left() == 0:
		return outcome.ErrLeaseExpired
	case ctx.Err() != nil:
		return context.Cause(ctx)
	}
	// The claim's answer may be the first sign that this machine's clock is wrong. The lease then has a wrong date,
	// and others may see it end while this owner still trusts it. So write it again.
	off := op.ledger.Now().Sub(op.rec.Lease.ClaimedAt) - time.Since(op.claimedAt)
	if off.Abs() > op.ledger.cfg.SkewMargin && !op.renewOnce(ctx) {
		return outcome.ErrLeaseExpired
	}
	return nil
}

// A writeLock is a mutex whose wait a context can end. It allocates only when somebody has to wait.
type writeLock struct {
	mu    sync.Mutex
	held  bool
	freed chan struct{}
}

func (l *writeLock) lock(ctx context.Context) error {
	for freed := l.try(); freed != nil; freed = l.try() {
		select {
		case <-freed:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// mustLock waits without a limit.
func (l *writeLock) mustLock() {
	for freed := l.try(); freed != nil; freed = l.try() {
		<-freed
	}
}

// try takes the lock and returns nil, or returns a channel that the next unlock closes.
func (l *writeLock) try() <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.held && l.freed == nil {
		l.freed = make(chan struct{})
	}
	l.held = true
	return l.freed
}

func (l *writeLock) unlock() {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.freed != nil {
		close(l.freed)
	}
	l.held = false
	l.freed = nil
}
