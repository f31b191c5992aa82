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

	"github.com/claimonce/claimonce/internal/httpretryguard"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/sentinel"
	"github.com/claimonce/claimonce/internal/stdext/detachedctx"
	"github.com/claimonce/claimonce/internal/stdext/safecall"
	"github.com/claimonce/claimonce/store"
)

// This file prepares a handler's result for the store, and returns it to duplicates. The side effect has happened by
// then, so a body that cannot be stored is dropped, and the operation still completes. The second half lets a handler
// add outbox messages or a database transaction to the write that completes it.

// A ResultStorage compresses, encrypts and offloads bodies on their way to the store. Package results implements it.
// It is safe for concurrent use.
type ResultStorage interface {
	// EncodeResult returns res as it is to be stored in rec. writer is the unique token of whoever made the result.
	// It must limit its own duration, and return within a second after ctx ends.
	// After an error the operation completes without a body; the returned Omitted may name the reason.
	EncodeResult(ctx context.Context, eng *Engine, rec store.Record, writer string, res store.Result) (store.Result,
		error)
	// DecodeResult is the inverse of EncodeResult. res is the stored result of rec,
	// without its body if duplicates must not get that.
	DecodeResult(ctx context.Context, eng *Engine, rec store.Record, res store.Result) (store.Result, error)
	// EncodeMessage compresses and encrypts an operation's nth outbox message, counted from 0.
	EncodeMessage(ctx context.Context, key store.Key, n int, o *store.OutboxMessage) error
	// DecodeMessage is the inverse of EncodeMessage.
	DecodeMessage(ctx context.Context, key store.Key, n int, o *store.OutboxMessage) error
	// WouldDropEncryption reports whether rec has an encrypted result, and the storage has no codec to encrypt a
	// replacement. An operator's new result is then rejected, because it would be stored as plain text.
	WouldDropEncryption(rec store.Record) bool
}

// PrepareResult prepares a reconciler's or an operator's result for the store; [Operation.Run] does so for handlers.
// writer is the caller's unique token. PrepareResult never fails: if the body cannot be stored, Omitted says why.
func (eng *Engine) PrepareResult(ctx context.Context, rec store.Record, writer string, res store.Result) store.Result {
	if end, ok := ctx.Deadline(); ok { // Leave half of the time for the write that follows.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(end)/2-time.Second)
		defer cancel()
	}
	return eng.prepareResult(ctx, &rec, writer, res)
}

func (eng *Engine) prepareResult(ctx context.Context, rec *store.Record, writer string, res store.Result) store.Result {
	kept, err := eng.encodeResult(ctx, rec, writer, eng.filterForReplay(res))
	if err == nil && len(kept.Body) > eng.cfg.MaxResultBytes {
		err = fmt.Errorf("%w: MaxResultBytes is %d bytes", store.ErrTooLarge, eng.cfg.MaxResultBytes)
	}
	if err != nil {
		res = eng.filterForReplay(res)
		res.Omitted = kept.Omitted
		return eng.dropUnstorableBody(ctx, rec.Key, res, err)
	}
	return kept
}

func (eng *Engine) encodeResult(
	ctx context.Context, rec *store.Record, writer string, res store.Result,
) (_ store.Result, err error) {
	if eng.cfg.Results == nil {
		return res, nil
	}
	defer safecall.Recover(&err, "the ResultStorage")
	// ctx may come from an outer operation's step, whose guard may block repeated HTTP requests so that none pays
	// twice. The storage's requests must be exempt.
	return eng.cfg.Results.EncodeResult(httpretryguard.WithoutGuard(ctx), eng, *rec, writer, res)
}

// dropUnstorableBody logs why a body cannot be stored, and returns a result that fits any store.
// Outbox messages stay, because they are side effects. Package outbox limits their size.
func (eng *Engine) dropUnstorableBody(ctx context.Context, key store.Key, res store.Result, err error) store.Result {
	log, why := eng.loggerForKey(key).ErrorContext, cmp.Or(res.Omitted, store.OmittedStorageFailed)
	if errors.Is(err, store.ErrTooLarge) {
		log, why = eng.loggerForKey(key).WarnContext, store.OmittedTooLarge
		err = fmt.Errorf("%w; adjust Config.MaxResultBytes, or give Config.Results a blob store", err)
	}
	// A logger that panics must not cost the completion.
	_ = safecall.RunInGoroutine(func() {
		log(ctx, "a result is left out; the operation still completes", "why", why, "size", len(res.Body), "err", err)
	})
	small := withoutBody(res, why)
	small.OutboxMessages = res.OutboxMessages
	return small
}

func withoutBody(res store.Result, why string) store.Result {
	return store.Result{Status: res.Status, Omitted: why, Replay: res.Replay, ValidUntil: res.ValidUntil}
}

// filterForReplay copies the parts of a result that duplicates may see. It clears the fields that describe how the body
// is stored, which only the ResultStorage may set.
func (eng *Engine) filterForReplay(res store.Result) store.Result {
	res = *res.Clone()
	res.ValidUntil = res.ValidUntil.UTC().Truncate(time.Millisecond)
	res.Encoding = ""
	res.Size = 0
	res.Blob = ""
	res.BlobDigest = nil
	res.Unavailable = false
	maps.DeleteFunc(res.Headers, func(name, _ string) bool {
		return !equalsAnyFold(name, "Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language",
			"Content-Security-Policy", "ETag", "Last-Modified", "Link", "Location", "Vary", "X-Content-Type-Options",
		) && !equalsAnyFold(name, eng.cfg.ReplayHeaders...)
	})
	if len(res.Headers) == 0 {
		res.Headers = nil
	}
	// The handler forbids storing this body. Duplicates get none, or one that is made again (ReplayRegenerated).
	if res.Replay != store.ReplayStored {
		res.Body = nil
		res.Headers = nil
		if res.Replay != store.ReplayRegenerated {
			res.Replay = store.ReplayNever // This is the safe reading of a misspelled value.
		}
	}
	return res
}

// IsUnreplayableHeader reports whether a header belongs to one client, moment or connection (RFC 9110, section 7.6.1).
func IsUnreplayableHeader(header string) bool {
	return equalsAnyFold(header, "Set-Cookie", "Set-Cookie2", "Date", "Connection", "Keep-Alive", "Proxy-Authenticate",
		"Proxy-Authorization", "Proxy-Connection", "TE", "Trailer", "Transfer-Encoding", "Upgrade", "Content-Length")
}

func equalsAnyFold(header string, names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(header, name) })
}

// ReplayResult returns the response for a duplicate of a completed operation.
func (eng *Engine) ReplayResult(ctx context.Context, rec store.Record) (store.Result, error) {
	res, err := eng.redactForReplay(rec)
	switch {
	case err != nil, rec.Result == nil:
	case eng.cfg.Results != nil:
		res, err = eng.cfg.Results.DecodeResult(httpretryguard.WithoutGuard(ctx), eng, rec, res)
	case res.Blob != "":
		err = fmt.Errorf("%w: the result is in a blob store: set Config.Results as its writer did",
			store.ErrMisconfigured)
	case res.Encoding != "" && res.Body != nil:
		err = fmt.Errorf("%w: the body is encoded as %q: set Config.Results as its writer did", store.ErrMisconfigured,
			res.Encoding)
	}
	if err != nil {
		return store.Result{}, &Error{Op: "result", Key: rec.Key, Err: err}
	}
	res.Encoding = ""
	res.Size = 0
	res.OutboxMessages = nil
	return res, nil
}

// redactForReplay withholds a body that duplicates must not get.
func (eng *Engine) redactForReplay(rec store.Record) (store.Result, error) {
	switch res := rec.Result; {
	// A failed record can have a result too: the error response of an HTTP route.
	case rec.State != store.StateCompleted && (rec.State != store.StateFailed || res == nil):
		return store.Result{}, fmt.Errorf("%w %s: only a completed operation has a result",
			sentinel.ErrNotAllowed, rules.StateOf(&rec, eng.Now()))
	// The record was completed without a result, as by an operator.
	case res == nil:
		return store.Result{Omitted: store.OmittedNotKnown}, nil
	// No body was stored. This placeholder stays unless Config.Results makes the body again.
	case res.Replay == store.ReplayRegenerated:
		return withoutBody(*res, "not_regenerated"), nil
	case res.Replay != store.ReplayStored:
		return withoutBody(*res, "not_replayable"), nil
	case !res.ValidUntil.IsZero() && !eng.LaterNow().Before(res.ValidUntil):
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

// AmendResult adds to the result that is stored if the handler succeeds. Package outbox is built on it.
//
// It calls edit at once with the claimed record and the additions so far. edit may set OutboxMessages.
// It runs under a lock, so it must not call Step, AmendResult, CompleteInTx or OnTxRejected.
// If the addition could be lost, as inside a step, AmendResult returns an error and does not call edit.
func (op *Operation) AmendResult(edit func(rec store.Record, additions *store.Result)) error {
	op.mu.Lock()
	defer op.mu.Unlock()
	if err := op.checkAmendableLocked(); err != nil {
		return err
	}
	if op.resultAdditions == nil {
		op.resultAdditions = &store.Result{}
	}
	edit(*op.claimedRecord, op.resultAdditions)
	return nil
}

// RestrictResultReplay lets edit set Replay and ValidUntil, with which a handler keeps a result such as a one-time
// token from duplicates. Unlike [Operation.AmendResult], it also works inside a step: if the call were rejected there,
// the token would be stored and given to duplicates.
func (op *Operation) RestrictResultReplay(edit func(additions *store.Result)) {
	op.mu.Lock()
	defer op.mu.Unlock()
	op.resultAdditions = cmp.Or(op.resultAdditions, &store.Result{})
	edit(op.resultAdditions)
}

var errAttemptEnded = errors.New("the run has ended: make this call before the handler returns")

// checkAmendableLocked rejects an addition to the completion that would be lost.
func (op *Operation) checkAmendableLocked() error {
	switch {
	case op.ended:
		return errAttemptEnded
	case op.steps.running != "":
		return &apiMisuseError{"make this call after the step " + op.steps.running +
			" has returned: a later attempt skips a completed step, and with it this call; see docs/side-effects.md"}
	}
	return nil
}

// finalizeResult merges the additions into the handler's result, and prepares it for the store.
func (op *Operation) finalizeResult(ctx context.Context, res *store.Result) {
	// The side effect has happened, so it is too late to check these messages and reject them.
	if len(res.OutboxMessages) > 0 {
		op.logger().ErrorContext(ctx, "messages in a handler's Result.OutboxMessages are not sent: use outbox.Send",
			"messages", len(res.OutboxMessages))
	}
	res.OutboxMessages = nil
	op.mu.Lock()
	if a := op.resultAdditions; a != nil {
		res.OutboxMessages = a.OutboxMessages
		res.Replay = cmp.Or(a.Replay, res.Replay)
		if !a.ValidUntil.IsZero() {
			res.ValidUntil = a.ValidUntil
		}
	}
	op.mu.Unlock()
	if op.engine.cfg.Results != nil { // Otherwise nothing can block.
		// An upload or an encryption call may hang. During a shutdown it gets only half of the grace period, so that
		// the completed record can still be written.
		var cancel context.CancelFunc
		ctx, cancel = detachedctx.WithGracePeriod(ctx,
			detachedctx.CapToHardDeadline(ctx, op.engine.cfg.OutcomeTimeout)/2)
		defer cancel()
	}
	*res = op.engine.prepareResult(ctx, op.claimedRecord, op.owner, *res)
}

// CompleteInTx makes the completion part of the transaction that join returns. It notes errors that come from a
// misconfiguration, so that a bad deploy does not use up every message's attempts.
func (op *Operation) CompleteInTx(join func(store.Store, store.Transaction) (store.Transaction, error)) error {
	op.mu.Lock()
	defer op.mu.Unlock()
	if err := op.checkAmendableLocked(); err != nil {
		return op.wrapError("transaction", err)
	}
	records, err := op.engine.TransactionStore()
	if err != nil {
		return err
	}
	tx, err := join(records, op.tx)
	if err != nil {
		return op.trackMisconfigLocked(op.wrapError("transaction", err))
	}
	op.tx = tx
	return nil
}

// discardTx frees the transaction's connection and locks. An abandoned handler cannot join another one later.
func (op *Operation) discardTx(ctx context.Context) {
	op.mu.Lock()
	tx := op.tx
	op.tx = nil
	op.ended = true
	op.mu.Unlock()
	if tx == nil {
		return
	}
	if panicErr := safecall.RunInGoroutine(func() { tx.Discard(ctx) }); panicErr != nil {
		op.logger().ErrorContext(ctx, "a transaction could not be discarded", "err", panicErr)
	}
}

// OnTxRejected sets the function that turns a rejected transaction into the handler's error.
func (op *Operation) OnTxRejected(f func(err error) error) {
	op.mu.Lock()
	defer op.mu.Unlock()
	op.txRejectionToError = f
}

// mapTxRejection never returns nil: nothing was committed, so the operation must not count as done.
func mapTxRejection(err error, onRejected func(error) error) (out error) {
	// ErrAborted, as after a deadlock, is no fault of the handler's writes,
	// so txRejectionToError must not make it permanent.
	if onRejected == nil || errors.Is(err, store.ErrAborted) {
		return err
	}
	if panicErr := safecall.RunInGoroutine(func() {
		out = safecall.ReplacePanickingError(onRejected(err))
	}); panicErr != nil {
		return errors.Join(err, panicErr)
	}
	return cmp.Or(out, err)
}
