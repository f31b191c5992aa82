package engine

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/wiretap"
	"github.com/claimonce/claimonce/store"
)

// A Keeper compresses, encrypts and offloads bodies on their way to the store. Package results implements it.
// It is safe for concurrent use.
type Keeper interface {
	// Keep returns res as it is to be stored in rec. writer is the unique token of whoever made the result.
	// Keep must limit its own duration, and return within a second after ctx ends.
	// After an error the operation completes without a body; the returned Omitted may name the reason.
	Keep(ctx context.Context, l *Ledger, rec store.Record, writer string, res store.Result) (store.Result, error)
	// Fetch is the inverse of Keep. res is the stored result of rec, without its body if that must not be replayed.
	Fetch(ctx context.Context, l *Ledger, rec store.Record, res store.Result) (store.Result, error)
	// EncodeMessage compresses and seals an operation's nth outgoing message, counted from 0.
	EncodeMessage(ctx context.Context, key store.Key, n int, o *store.Outgoing) error
	// DecodeMessage is the inverse of EncodeMessage.
	DecodeMessage(ctx context.Context, key store.Key, n int, o *store.Outgoing) error
	// LosesSeal reports whether rec has a sealed result, and the Keeper has no codec to seal a replacement.
	LosesSeal(rec store.Record) bool
}

// Keep prepares a reconciler's or an operator's result for the store; [Operation.Run] does so for handlers.
// writer is the caller's unique token. Keep never fails: if the body cannot be stored, Omitted says why.
func (l *Ledger) Keep(ctx context.Context, rec store.Record, writer string, res store.Result) store.Result {
	if end, ok := ctx.Deadline(); ok { // Leave half of the time for the write that follows.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(end)/2-time.Second)
		defer cancel()
	}
	return l.keep(ctx, &rec, writer, res)
}

func (l *Ledger) keep(ctx context.Context, rec *store.Record, writer string, res store.Result) store.Result {
	kept, err := l.callKeeper(ctx, rec, writer, l.replayable(res))
	if err == nil && len(kept.Body) > l.cfg.MaxResult {
		err = fmt.Errorf("%w: MaxResult is %d bytes", store.ErrTooLarge, l.cfg.MaxResult)
	}
	if err != nil {
		res = l.replayable(res)
		res.Omitted = kept.Omitted
		return l.dropBody(ctx, rec.Key, res, err)
	}
	return kept
}

func (l *Ledger) callKeeper(
	ctx context.Context, rec *store.Record, writer string, res store.Result,
) (_ store.Result, err error) {
	if l.cfg.Results == nil {
		return res, nil
	}
	defer guard.Recover(&err, "the Keeper")
	return l.cfg.Results.Keep(wiretap.Unwatched(ctx), l, *rec, writer, res)
}

// dropBody logs why a body cannot be stored, and returns a result that fits any store.
// Outgoing messages stay, because they are effects. Package outbox limits their size.
func (l *Ledger) dropBody(ctx context.Context, key store.Key, res store.Result, err error) store.Result {
	log, why := l.logFor(key).ErrorContext, cmp.Or(res.Omitted, store.OmittedNotKept)
	if errors.Is(err, store.ErrTooLarge) {
		log, why = l.logFor(key).WarnContext, store.OmittedTooLarge
		err = fmt.Errorf("%w; adjust Config.MaxResult, or give Config.Results a blob store", err)
	}
	// A logger that panics must not cost the completion.
	_ = guard.Call(func() {
		log(ctx, "a result is left out; the operation still completes", "why", why, "size", len(res.Body), "err", err)
	})
	small := withoutBody(res, why)
	small.Outgoing = res.Outgoing
	return small
}

func withoutBody(res store.Result, why string) store.Result {
	return store.Result{Status: res.Status, Omitted: why, Replay: res.Replay, ValidUntil: res.ValidUntil}
}

// replayable copies the parts of a result that duplicates may see.
func (l *Ledger) replayable(res store.Result) store.Result {
	res = *res.Clone()
	res.ValidUntil = res.ValidUntil.UTC().Truncate(time.Millisecond)
	res.Encoding = ""
	res.Size = 0
	res.Blob = ""
	res.BlobDigest = nil
	res.Unavailable = false
	maps.DeleteFunc(res.Headers, func(name, _ string) bool {
		return !oneOf(name, "Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language",
			"Content-Security-Policy", "ETag", "Last-Modified", "Link", "Location", "Vary", "X-Content-Type-Options",
		) && !oneOf(name, l.cfg.ReplayHeaders...)
	})
	if len(res.Headers) == 0 {
		res.Headers = nil
	}
	if res.Replay != store.ReplayStored {
		res.Body = nil
		res.Headers = nil
		if res.Replay != store.ReplayRegenerated {
			res.Replay = store.ReplayNever // This is the safe reading of a misspelt value.
		}
	}
	return res
}

// NeverReplayed reports whether a header belongs to one client, moment or connection (RFC 9110, section 7.6.1).
func NeverReplayed(header string) bool {
	return oneOf(header, "Set-Cookie", "Set-Cookie2", "Date", "Connection", "Keep-Alive", "Proxy-Authenticate",
		"Proxy-Authorization", "Proxy-Connection", "TE", "Trailer", "Transfer-Encoding", "Upgrade", "Content-Length")
}

func oneOf(header string, names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(header, name) })
}

// Result returns the answer for a duplicate of a completed operation.
func (l *Ledger) Result(ctx context.Context, rec store.Record) (store.Result, error) {
	res, err := l.storedResult(rec)
	switch {
	case err != nil, rec.Result == nil:
	case l.cfg.Results != nil:
		res, err = l.cfg.Results.Fetch(wiretap.Unwatched(ctx), l, rec, res)
	case res.Blob != "":
		err = fmt.Errorf("%w: the result is in a blob store: set Config.Results as its writer did", store.ErrSetup)
	case res.Encoding != "" && res.Body != nil:
		err = fmt.Errorf("%w: the body is encoded as %q: set Config.Results as its writer did", store.ErrSetup,
			res.Encoding)
	}
	if err != nil {
		return store.Result{}, &Error{Op: "result", Key: rec.Key, Err: err}
	}
	res.Encoding = ""
	res.Size = 0
	res.Outgoing = nil
	return res, nil
}

// storedResult withholds a body that must not be replayed.
func (l *Ledger) storedResult(rec store.Record) (store.Result, error) {
	switch res := rec.Result; {
	case rec.State != store.StateCompleted && (rec.State != store.StateFailed || res == nil):
		return store.Result{}, fmt.Errorf("%w %s: only a completed operation has a result",
			outcome.ErrNotAllowed, rec.State)
	case res == nil:
		return store.Result{Omitted: store.OmittedNotKnown}, nil
	case res.Replay == store.ReplayRegenerated:
		return withoutBody(*res, "not_regenerated"), nil
	case res.Replay != store.ReplayStored:
		return withoutBody(*res, "not_replayable"), nil
	case !res.ValidUntil.IsZero() && !l.Now().Before(res.ValidUntil):
		return withoutBody(*res, "no_longer_valid"), nil
	}
	return *rec.Result.Clone(), nil
}

// JSONResult encodes a handler's value. If that fails, the body is left out, so the operation can still complete.
func JSONResult(v any) (res store.Result) {
	if res, ok := v.(store.Result); ok {
		return res
	}
	defer func() {
		if recover() != nil { // A MarshalJSON method panicked.
			res = store.Result{Omitted: store.OmittedNotEncodable}
		}
	}()
	body, err := json.Marshal(v)
	if err != nil {
		return store.Result{Omitted: store.OmittedNotEncodable}
	}
	return store.Result{ContentType: "application/json", Body: body}
}

// Amend adds to the result that is stored if the handler succeeds. Package outbox is built on it.
//
// It calls edit at once with the claimed record and the additions so far. edit may set Outgoing.
// It runs under a lock, so it must not call Step, Amend, CompleteWith or OnRejected.
// If the addition could be lost, as inside a step, Amend returns an error and does not call edit.
func (op *Operation) Amend(edit func(rec store.Record, additions *store.Result)) error {
	op.mu.Lock()
	defer op.mu.Unlock()
	if err := op.checkOpenLocked(); err != nil {
		return err
	}
	if op.additions == nil {
		op.additions = &store.Result{}
	}
	edit(*op.claim, op.additions)
	return nil
}

// Restrict lets edit set Replay and ValidUntil of the result. Unlike [Operation.Amend], it also works inside a step,
// because a refusal would store a result that must not be stored.
func (op *Operation) Restrict(edit func(additions *store.Result)) {
	op.mu.Lock()
	defer op.mu.Unlock()
	op.additions = cmp.Or(op.additions, &store.Result{})
	edit(op.additions)
}

var errEnded = errors.New("the run has ended: make this call before the handler returns")

// checkOpenLocked refuses an addition to the completion that would be lost.
func (op *Operation) checkOpenLocked() error {
	switch {
	case op.ended:
		return errEnded
	case op.steps.running != "":
		return &misuseError{"make this call after the step " + op.steps.running +
			" has returned: a later attempt skips a finished step, and with it this call"}
	}
	return nil
}

// finishResult merges the additions into the handler's result, and prepares it for the store.
func (op *Operation) finishResult(ctx context.Context, res *store.Result) {
	if len(res.Outgoing) > 0 { // The effect has happened, so it is too late to check these messages and refuse them.
		op.log().ErrorContext(ctx, "messages in a handler's Result.Outgoing are not sent: use outbox.Send",
			"messages", len(res.Outgoing))
	}
	res.Outgoing = nil
	op.mu.Lock()
	if a := op.additions; a != nil {
		res.Outgoing = a.Outgoing
		res.Replay = cmp.Or(a.Replay, res.Replay)
		if !a.ValidUntil.IsZero() {
			res.ValidUntil = a.ValidUntil
		}
	}
	op.mu.Unlock()
	if op.ledger.cfg.Results != nil { // Otherwise nothing can block.
		// A worker that stops needs the other half of the time for the record.
		var cancel context.CancelFunc
		ctx, cancel = retry.Outlive(ctx, retry.BeforeEnd(ctx, op.ledger.cfg.OutcomeTimeout)/2)
		defer cancel()
	}
	*res = op.ledger.keep(ctx, op.claim, op.owner, *res)
}

// CompleteWith makes the completion part of the transaction that join returns.
func (op *Operation) CompleteWith(join func(store.Store, store.Transaction) (store.Transaction, error)) error {
	op.mu.Lock()
	defer op.mu.Unlock()
	if err := op.checkOpenLocked(); err != nil {
		return op.noteSetupErrorLocked(op.wrap("together", err))
	}
	records, err := op.ledger.TransactionStore()
	if err != nil {
		return err
	}
	tx, err := join(records, op.tx)
	if err != nil {
		return op.noteSetupErrorLocked(op.wrap("together", err))
	}
	op.tx = tx
	return nil
}

// discard frees the transaction's connection and locks. An abandoned handler cannot join another one later.
func (op *Operation) discard(ctx context.Context) {
	op.mu.Lock()
	tx := op.tx
	op.tx = nil
	op.ended = true
	op.mu.Unlock()
	if tx == nil {
		return
	}
	if fault := guard.Call(func() { tx.Discard(ctx) }); fault != nil {
		op.log().ErrorContext(ctx, "a transaction could not be discarded", "err", fault)
	}
}

// OnRejected sets the function that turns a refused transaction into the handler's error.
func (op *Operation) OnRejected(f func(err error) error) {
	op.mu.Lock()
	defer op.mu.Unlock()
	op.onRejected = f
}

// rejection never returns nil: nothing was committed, so the operation must not count as done.
func rejection(err error, onRejected func(error) error) (out error) {
	if onRejected == nil || errors.Is(err, store.ErrAborted) {
		return err
	}
	if fault := guard.Call(func() { out = guard.Readable(onRejected(err)) }); fault != nil {
		return errors.Join(err, fault)
	}
	return cmp.Or(out, err)
}
