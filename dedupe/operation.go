package dedupe

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/guard"
)

// An Operation is a handler's view of its claim. It is safe for concurrent use until the handler returns.
type Operation struct {
	// These fields do not change once the handler has started.
	ledger      *Ledger
	key         Key
	owner       string
	messageID   string
	unaddressed func(*Record) string // set only for an HTTP request
	claim       *Record              // the record at the time of the claim
	claimedAt   time.Time
	probe       bool
	providerUp  bool
	onUnwritten func(error)
	outcomeCtx  context.Context //nolint:containedctx // see RunOptions.OutcomeContext

	trust trust

	// writing allows one write at a time, so that a renewal cannot conflict with the completion.
	// It guards the fields below it.
	writing writeLock
	rec     *Record
	tokens  tokens // left over from the claim
	undone  []string
	wroteAt time.Time // when the last successful write was first sent, by this machine's clock

	mu         sync.Mutex // guards the fields below it
	begun      []string   // all steps, whether or not their marks were written
	additions  *Result
	tx         Transaction
	ended      bool // the handler has returned, or was abandoned
	onRejected func(error) error
}

func newOperation(l *Ledger, rec *Record, started time.Time) *Operation {
	op := &Operation{
		ledger: l, key: rec.Key, owner: rec.Owner, claim: rec, claimedAt: started,
		rec: rec, wroteAt: started,
	}
	op.trust.extend(started, l.cfg.Lease-l.cfg.OwnerMargin)
	return op
}

// Key is the operation's key. Store it with your business record, to recognise duplicates after the window has ended.
func (op *Operation) Key() Key { return op.key }

// Attempt is the number of this attempt, from 1.
func (op *Operation) Attempt() int { return op.claim.Attempt }

// Fence rises with every claim of the key. A downstream system can stop a stale worker by refusing lower fences.
func (op *Operation) Fence() int64 { return op.claim.Fence }

// Ledger is the ledger that runs the operation.
func (op *Operation) Ledger() *Ledger { return op.ledger }

// A Step is one effect of an operation: see [Operation.Begin].
type Step struct{ name, key string }

// Name is the name given to Begin.
func (s Step) Name() string { return s.name }

// Key is the idempotency key for the provider: see [Record.DownstreamKey].
func (s Step) Key() string { return s.key }

// These limits keep a record small.
const (
	maxStepName = 64
	maxSteps    = 32
)

var errNoMemory = fmt.Errorf("%w: mode Rerun relies on the provider to recognise step.Key(): "+
	"set DownstreamMemory to how long it remembers a key, or to dedupe.Forever", ErrSetup)

// Begin marks in the record that an effect comes next. Call it right before the effect, and pass the step's key to the
// provider. The same name gives the same step. Begin costs one write (none in mode Rerun), which also renews the lease.
//
// After an error, do not perform the effect. The error wraps [ErrLeaseLost], [ErrLeaseExpired], or the context's or the
// store's error. In mode Rerun, it wraps [ErrSetup] unless [Config].DownstreamMemory is set.
func (op *Operation) Begin(ctx context.Context, step string) (Step, error) {
	if !validStep(step) {
		return Step{}, op.wrap("begin", fmt.Errorf("step name %q: use 1 to %d characters of A-Z a-z 0-9 _ - . "+
			"and the same name on every attempt", step, maxStepName))
	}
	op.mu.Lock()
	op.begun = addOnce(op.begun, step)
	op.mu.Unlock()
	if cfg := &op.ledger.cfg; cfg.OnAbandoned == Rerun && cfg.DownstreamMemory == 0 {
		op.log().ErrorContext(ctx, "a step was refused", "err", errNoMemory)
		return Step{}, op.wrap("begin", errNoMemory)
	}
	rec, err := op.mark(ctx, step)
	if err == nil && op.trust.left() == 0 {
		// The store answered too late. Another worker may already have concluded that nothing was begun.
		err = op.trust.cause()
	}
	if err != nil {
		return Step{}, op.wrap("begin", err)
	}
	return Step{name: step, key: downstreamKey(rec, step, rec.Generation)}, nil
}

func validStep(step string) bool {
	ok := step != "" && len(step) <= maxStepName
	for _, r := range step {
		ok = ok && isKeyChar(r) && r != ':'
	}
	return ok
}

func (op *Operation) mark(ctx context.Context, step string) (*Record, error) {
	if ctx.Err() != nil { // Mode Rerun makes no call that would notice.
		return nil, context.Cause(ctx)
	}
	if err := op.writing.lock(ctx); err != nil {
		return nil, err
	}
	defer op.writing.unlock()
	if len(op.rec.Marks) >= maxSteps && markIndex(op.rec.Marks, step) < 0 {
		return nil, fmt.Errorf("an attempt has at most %d steps", maxSteps)
	}
	ev := Begin{Owner: op.owner, Step: step, Undone: slices.Clone(op.undone)}
	if err := op.extendLease(ctx, ev, retrying(ctx, claimTries)); err != nil {
		if op.rec.Mode != Rerun && markIndex(op.rec.Marks, step) < 0 {
			op.undone = addOnce(op.undone, step) // The mark may have landed, but no effect will follow it.
		}
		return nil, err
	}
	// If the step was undone earlier, the next write must not close its new mark.
	op.undone = slices.DeleteFunc(op.undone, func(s string) bool { return s == step })
	return op.rec, nil
}

// Undone says that a step had no effect and never will, for example because the provider refused it.
// It costs no call: the next write carries it.
//
// If you compensated a step, begin its retry under another name. The same name has the same downstream key, so the
// provider would only repeat its old answer.
func (op *Operation) Undone(step Step) {
	op.writing.mustLock()
	defer op.writing.unlock()
	op.undone = addOnce(op.undone, step.name)
}

func addOnce(steps []string, step string) []string {
	if slices.Contains(steps, step) {
		return steps
	}
	return append(steps, step)
}

// OpenSteps counts the steps that were begun and not undone.
func (op *Operation) OpenSteps() (n int) {
	op.writing.mustLock()
	defer op.writing.unlock()
	op.mu.Lock()
	defer op.mu.Unlock()
	for _, step := range op.begun {
		if !slices.Contains(op.undone, step) {
			n++
		}
	}
	return n
}

// errStorePanicked is not retried: the same call would panic again.
var errStorePanicked = errors.New("the store panicked")

// write applies one of the owner's events. It turns a panic of the store into an error. Otherwise the panic would end
// the process during a renewal, or lose the handler's outcome.
func (op *Operation) write(
	ctx context.Context, ev Event, again func(int) bool, tried *casAttempts,
) (w *applied, err error) {
	defer func() {
		if v := recover(); v != nil {
			op.log().ErrorContext(ctx, "the store panicked",
				"event", ev.Name(), "panic", guard.Text(v), "stack", string(debug.Stack()))
			w, err = tried.last.unchanged(op.rec), fmt.Errorf("%w with %s", errStorePanicked, guard.Text(v))
		}
	}()
	tried.own, tried.tokens = op.rec, op.tokens
	defer func() { op.tokens = tried.tokens }()
	return op.ledger.advance(ctx, op.rec, sameEvent(ev), again, tried)
}

func (op *Operation) wrap(call string, err error) error {
	return &Error{Op: call, Key: op.key, Err: err}
}

func (op *Operation) log() *slog.Logger { return op.ledger.logFor(op.key) }

func (l *Ledger) logFor(key Key) *slog.Logger {
	return l.cfg.Logger.With("operation", key.Operation, "key_hash", key.Hash())
}
