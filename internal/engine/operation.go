package engine

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// An Operation is a claim that this process owns. Handlers see it as a dedupe.Operation.
type Operation struct {
	// These fields do not change once the handler has started.
	ledger      *Ledger
	key         store.Key
	owner       string
	messageID   string
	unaddressed func(*store.Record) string // set only for an HTTP request
	claim       *store.Record              // the record at the time of the claim
	claimedAt   time.Time

	trust trust

	// These fields belong to the goroutine that calls Start, Call and Finish.
	beat       *heartbeat // nil if the handler must not start
	res        store.Result
	err        error
	conditions Conditions

	// writing allows one write at a time, so that a renewal cannot conflict with the completion.
	// It guards the fields below it.
	writing writeLock
	rec     *store.Record
	tokens  tokens // left over from the claim
	undone  []string
	wroteAt time.Time // when the last successful write was first sent, by this machine's clock

	mu         sync.Mutex // guards the fields below it
	begun      []string   // all steps, whether or not their marks were written
	additions  *store.Result
	tx         store.Transaction
	ended      bool // the handler has returned, or was abandoned
	onRejected func(error) error
}

func newOperation(l *Ledger, rec *store.Record, started time.Time) *Operation {
	op := &Operation{
		ledger: l, key: rec.Key, owner: rec.Owner, claim: rec, claimedAt: started,
		rec: rec, wroteAt: started,
	}
	op.trust.extend(started, l.cfg.Lease-l.cfg.OwnerMargin)
	return op
}

// Key is the operation's key.
func (op *Operation) Key() store.Key { return op.key }

// Attempt is the number of this attempt, from 1.
func (op *Operation) Attempt() int { return op.claim.Attempt }

// Fence rises with every claim of the key.
func (op *Operation) Fence() int64 { return op.claim.Fence }

// Ledger is the ledger that runs the operation.
func (op *Operation) Ledger() *Ledger { return op.ledger }

// These limits keep a record small.
const (
	maxStepName = 64
	maxSteps    = 32
)

var errNoMemory = fmt.Errorf("%w: mode Rerun relies on the provider to recognise step.Key(): "+
	"set DownstreamMemory to how long it remembers a key, or to dedupe.Forever", store.ErrSetup)

// Begin marks a step and returns its downstream key. After an error, the effect must not be performed.
func (op *Operation) Begin(ctx context.Context, step string) (key string, err error) {
	if !validStep(step) {
		return "", op.wrap("begin", fmt.Errorf("step name %q: use 1 to %d characters of A-Z a-z 0-9 _ - . "+
			"and the same name on every attempt", step, maxStepName))
	}
	op.mu.Lock()
	op.begun = addOnce(op.begun, step)
	op.mu.Unlock()
	if cfg := &op.ledger.cfg; cfg.OnAbandoned == store.Rerun && cfg.DownstreamMemory == 0 {
		op.log().ErrorContext(ctx, "a step was refused", "err", errNoMemory)
		return "", op.wrap("begin", errNoMemory)
	}
	rec, err := op.mark(ctx, step)
	if err == nil && op.trust.left() == 0 {
		// The store answered too late. Another worker may already have concluded that nothing was begun.
		err = op.trust.cause()
	}
	if err != nil {
		return "", op.wrap("begin", err)
	}
	return rec.DownstreamKey(step, rec.Generation), nil
}

func validStep(step string) bool {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-."
	return step != "" && len(step) <= maxStepName && strings.Trim(step, allowed) == ""
}

func (op *Operation) mark(ctx context.Context, step string) (*store.Record, error) {
	if ctx.Err() != nil { // Mode Rerun makes no call that would notice.
		return nil, context.Cause(ctx)
	}
	if err := op.writing.lock(ctx); err != nil {
		return nil, err
	}
	defer op.writing.unlock()
	if len(op.rec.Marks) >= maxSteps && !hasMark(op.rec, step) {
		return nil, fmt.Errorf("an attempt has at most %d steps", maxSteps)
	}
	ev := rules.Begin{Owner: op.owner, Step: step, Undone: slices.Clone(op.undone)}
	if err := op.extendLease(ctx, ev, retrying(ctx, claimTries)); err != nil {
		if op.rec.Mode != store.Rerun && !hasMark(op.rec, step) {
			op.undone = addOnce(op.undone, step) // The mark may have landed, but no effect will follow it.
		}
		return nil, err
	}
	// If the step was undone earlier, the next write must not close its new mark.
	op.undone = slices.DeleteFunc(op.undone, func(s string) bool { return s == step })
	return op.rec, nil
}

// Undone closes a step's mark with the next write.
func (op *Operation) Undone(step string) {
	op.writing.mustLock()
	defer op.writing.unlock()
	op.undone = addOnce(op.undone, step)
}

func hasMark(rec *store.Record, step string) bool {
	return slices.ContainsFunc(rec.Marks, func(m store.Mark) bool { return m.Step == step })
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
	ctx context.Context, ev rules.Event, again func(int) bool, tried *casAttempts,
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

func (l *Ledger) logFor(key store.Key) *slog.Logger {
	return l.cfg.Logger.With("operation", key.Operation, "key_hash", key.Hash())
}
