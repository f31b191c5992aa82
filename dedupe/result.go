package dedupe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/guard"
)

// Values of [Result].Omitted: why a completed operation has no stored body. [Ledger.Result] names three more.
const (
	OmittedTooLarge     = "too_large"     // the body exceeds Config.MaxResult or the store's limit
	OmittedNotEncodable = "not_encodable" // the handler's value cannot be encoded as JSON
	OmittedNotKept      = "not_kept"      // the Keeper failed
	OmittedNotKnown     = "not_known"     // a reconciler or an operator resolved the operation without a result
	OmittedArchived     = "archived"      // an operator moved it to an archive
)

// A Keeper transforms results on their way to and from the store. Package results has one that compresses, encrypts
// and uses a blob store. A Keeper must be safe for concurrent use.
type Keeper interface {
	// Keep returns res as it is to be stored in rec. writer is the unique token of whoever made the result.
	// Keep must limit its own duration, and return within a second after ctx ends.
	// After an error the operation completes without a body; the returned Omitted may name the reason.
	Keep(ctx context.Context, l *Ledger, rec Record, writer string, res Result) (Result, error)
	// Fetch is the inverse of Keep. res is the stored result of rec, without its body if that must not be replayed.
	Fetch(ctx context.Context, l *Ledger, rec Record, res Result) (Result, error)
}

// Keep prepares a reconciler's or an operator's result for the store; [Operation.Run] does so for handlers.
// writer is the caller's unique token. Keep never fails: if the body cannot be stored, Omitted says why.
func (l *Ledger) Keep(ctx context.Context, rec Record, writer string, res Result) Result {
	if end, ok := ctx.Deadline(); ok { // Leave half of the time for the write that follows.
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(end)/2-time.Second)
		defer cancel()
	}
	return l.keep(ctx, &rec, writer, res)
}

func (l *Ledger) keep(ctx context.Context, rec *Record, writer string, res Result) Result {
	kept, err := l.callKeeper(ctx, rec, writer, l.replayable(res))
	if err == nil && len(kept.Body) > l.cfg.MaxResult {
		err = fmt.Errorf("%w: MaxResult is %d bytes", ErrTooLarge, l.cfg.MaxResult)
	}
	if err != nil {
		res = l.replayable(res)
		res.Omitted = kept.Omitted
		return l.dropBody(ctx, rec.Key, res, err)
	}
	return kept
}

func (l *Ledger) callKeeper(ctx context.Context, rec *Record, writer string, res Result) (_ Result, err error) {
	if l.cfg.Results == nil {
		return res, nil
	}
	defer guard.Recover(&err, "the Keeper")
	return l.cfg.Results.Keep(ctx, l, *rec, writer, res)
}

// dropBody logs why a body cannot be stored, and returns a result that fits any store.
// Outgoing messages stay, because they are effects. Package outbox limits their size.
func (l *Ledger) dropBody(ctx context.Context, key Key, res Result, err error) Result {
	log, why := l.logFor(key).ErrorContext, cmp.Or(res.Omitted, OmittedNotKept)
	if errors.Is(err, ErrTooLarge) {
		log, why = l.logFor(key).WarnContext, OmittedTooLarge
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

func withoutBody(res Result, why string) Result {
	return Result{Status: res.Status, Omitted: why, Replay: res.Replay, ValidUntil: res.ValidUntil}
}

// replayable copies the parts of a result that duplicates may see.
func (l *Ledger) replayable(res Result) Result {
	unshare(&res)
	res.ValidUntil = res.ValidUntil.UTC().Truncate(time.Millisecond)
	res.Encoding, res.Size, res.Blob, res.BlobDigest, res.Unavailable = "", 0, "", nil, false
	maps.DeleteFunc(res.Headers, func(name, _ string) bool {
		return !oneOf(name, "Cache-Control", "Content-Disposition", "Content-Encoding", "Content-Language",
			"Content-Security-Policy", "ETag", "Last-Modified", "Link", "Location", "Vary", "X-Content-Type-Options",
		) && !oneOf(name, l.cfg.ReplayHeaders...)
	})
	if len(res.Headers) == 0 {
		res.Headers = nil
	}
	if res.Replay != ReplayStored {
		res.Body, res.Headers = nil, nil
		if res.Replay != ReplayRegenerated {
			res.Replay = ReplayNever // This is the safe reading of a misspelt value.
		}
	}
	return res
}

// neverReplayed reports whether a header belongs to one client, moment or connection (RFC 9110, section 7.6.1).
func neverReplayed(header string) bool {
	return oneOf(header, "Set-Cookie", "Set-Cookie2", "Date", "Connection", "Keep-Alive", "Proxy-Authenticate",
		"Proxy-Authorization", "Proxy-Connection", "TE", "Trailer", "Transfer-Encoding", "Upgrade", "Content-Length")
}

func oneOf(header string, names ...string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return strings.EqualFold(header, name) })
}

// Result returns the answer for a duplicate of a completed operation. Only a body in a blob store costs a call.
//
// Omitted and Unavailable say why a body is missing. If the handler restricted the replay, Omitted is
// "not_replayable", "not_regenerated" or "no_longer_valid".
//
// The error wraps [ErrRefused] unless the record is completed, or failed with a result. It wraps [ErrSetup] if
// [Config].Results cannot decode the result. After any other error, a later call may succeed.
func (l *Ledger) Result(ctx context.Context, rec Record) (Result, error) {
	res, err := l.storedResult(rec)
	switch {
	case err != nil, rec.Result == nil:
	case l.cfg.Results != nil:
		res, err = l.cfg.Results.Fetch(ctx, l, rec, res)
	case res.Blob != "":
		err = fmt.Errorf("%w: the result is in a blob store: set Config.Results as its writer did", ErrSetup)
	case res.Encoding != "" && res.Body != nil:
		err = fmt.Errorf("%w: the body is encoded as %q: set Config.Results as its writer did", ErrSetup, res.Encoding)
	}
	if err != nil {
		return Result{}, &Error{Op: "result", Key: rec.Key, Err: err}
	}
	res.Encoding, res.Size, res.Outgoing = "", 0, nil
	return res, nil
}

// storedResult withholds a body that must not be replayed.
func (l *Ledger) storedResult(rec Record) (Result, error) {
	switch res := rec.Result; {
	case rec.State != StateCompleted && (rec.State != StateFailed || res == nil):
		return Result{}, fmt.Errorf("%w %s: only a completed operation has a result", ErrRefused, rec.State)
	case res == nil:
		return Result{Omitted: OmittedNotKnown}, nil
	case res.Replay == ReplayRegenerated:
		return withoutBody(*res, "not_regenerated"), nil
	case res.Replay != ReplayStored:
		return withoutBody(*res, "not_replayable"), nil
	case !res.ValidUntil.IsZero() && !l.Now().Before(res.ValidUntil):
		return withoutBody(*res, "no_longer_valid"), nil
	}
	return *cloneResult(rec.Result), nil
}
