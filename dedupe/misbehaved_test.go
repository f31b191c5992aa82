package dedupe_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net/url"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/operator"
)

// shelfFunc is a blob store of one function, and a codec.
type shelfFunc func(ctx context.Context) error

func (f shelfFunc) Put(ctx context.Context, _ string, _ []byte, _ time.Time) error { return f(ctx) }
func (f shelfFunc) Get(context.Context, string) ([]byte, error)                    { return nil, results.ErrNoBlob }
func (f shelfFunc) Name() string                                                   { return "odd" }
func (f shelfFunc) Seal(ctx context.Context, _ dedupe.Key, b, _ []byte) ([]byte, error) {
	return b, f(ctx)
}

func (f shelfFunc) Open(_ context.Context, _ dedupe.Key, b, _ []byte) ([]byte, error) { return b, nil }

// Codecs and blob stores that misbehave cost the result, never the completion, and leave no renewal behind.
func TestCompletionSurvivesWhatKeepsResults(t *testing.T) {
	t.Parallel()
	for name, f := range map[string]shelfFunc{
		"waits for its context": func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() },
		"hangs":                 func(ctx context.Context) error { <-time.After(time.Hour); return nil },
		"panics":                func(context.Context) error { panic("boom") },
		"ends its goroutine":    func(context.Context) error { runtime.Goexit(); return nil },
		"fails":                 func(context.Context) error { return errors.New("no disk") },
	} {
		for what, cfg := range map[string]dedupe.Config{"blobs": {Results: keeper(t, results.Config{Blobs: f}), MaxResult: 10}, "codec": {Results: keeper(t, results.Config{Codec: f})}} {
			t.Run(what+" "+name, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					cfg.OnAbandoned, cfg.Logger = dedupe.Rerun, slog.New(slog.DiscardHandler)
					reg := newRegister()
					l := newLedger(t, reg, cfg)
					began := time.Now()
					rec := completing(t, l, dedupe.Result{Status: 201, Body: []byte("a body of more than ten bytes")})
					if took := time.Since(began); rec.Result.Omitted == "" || rec.Result.Status != 201 || took > time.Minute {
						t.Errorf("completed after %v with %+v; want it soon, without its body", took, rec.Result)
					}
					before := reg.get(key).Revision
					time.Sleep(2 * time.Hour)
					if reg.get(key).Revision != before {
						t.Error("a renewal was left behind")
					}
				})
			})
		}
	}
}

// What hangs is bounded, since each holds a result in memory. Results that need neither codec nor blob store are kept meanwhile, and all of
// them once it returns.
func TestWhatHangsIsBounded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var inside, most atomic.Int64
		answers := make(chan struct{})
		hangs := shelfFunc(func(context.Context) error {
			most.Store(max(most.Load(), inside.Add(1)))
			defer inside.Add(-1)
			<-answers
			return nil
		})
		l := newLedger(t, newRegister(), dedupe.Config{OnAbandoned: dedupe.Rerun, Results: keeper(t, results.Config{Blobs: hangs}), MaxResult: 10, Logger: slog.New(slog.DiscardHandler)})
		omitted := func(id, body string) string {
			reply, err := l.Request(dedupe.Key{Operation: "refund", ID: id}, []byte("1"))
			if err != nil {
				t.Fatal(err)
			}
			a, err := l.Claim(t.Context(), reply)
			if err != nil {
				t.Fatal(err)
			}
			s := a.Operation.Run(t.Context(), func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
				return dedupe.Result{Body: []byte(body)}, nil
			}, dedupe.RunOptions{})
			if s.State != dedupe.StateCompleted {
				t.Fatalf("got %v, %v; want it completed", s.State, s.Err)
			}
			return s.Record.Result.Omitted
		}
		for i := range 200 {
			if got := omitted(fmt.Sprint("large-", i), "a body of more than ten bytes"); got != dedupe.OmittedNotKept {
				t.Fatalf("%d: omitted %q, want it not kept", i, got)
			}
		}
		if got := omitted("small", "small"); got != "" || most.Load() > 64 {
			t.Errorf("a small one is omitted as %q, and %d hang; want it kept, and at most 64", got, most.Load())
		}
		close(answers)
		synctest.Wait()
		if got := omitted("large", "a body of more than ten bytes"); got != "" {
			t.Errorf("once it answers: omitted %q, want it kept", got)
		}
	})
}

// So do an answer's, within the time that its asker has for writing it.
func TestAnswerSurvivesWhatKeepsResults(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		hangs := shelfFunc(func(ctx context.Context) error { <-ctx.Done(); return ctx.Err() })
		reg := newRegister()
		l := newLedger(t, reg, dedupe.Config{OnAbandoned: dedupe.Reconcile, Results: keeper(t, results.Config{Blobs: hangs}), MaxResult: 10, Logger: slog.New(slog.DiscardHandler)})
		inHandler(t, l, func(context.Context, *dedupe.Operation) error { return errors.New("timed out") })
		c, err := reconcile.Take(t.Context(), l, key, reconcile.TakeOptions{})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		if _, err := c.Resolve(ctx, dedupe.StateCompleted, &dedupe.Result{Body: []byte("a body of more than ten bytes")}, "found"); err != nil {
			t.Error(err)
		}
		if rec := reg.get(key); rec.State != dedupe.StateCompleted || rec.Result.Omitted == "" || ctx.Err() != nil {
			t.Errorf("got %v with %+v, want completed without a body, in time", rec.State, rec.Result)
		}
	})
}

type nilError struct{ text string }

func (e *nilError) Error() string { return e.text }

// A typed nil is a plain error like any other.
func TestHandlerReturnsATypedNil(t *testing.T) {
	t.Parallel()
	reg := newRegister()
	s := inHandler(t, newLedger(t, reg, byMode["rerun"]), func(context.Context, *dedupe.Operation) error {
		var e *nilError
		return e //nolint:nilness // what is tested
	})
	if s.State != dedupe.StateReleased || !strings.Contains(reg.get(key).Reason, "nilError") {
		t.Errorf("got %v, reason %q; want released, with the error's type", s.State, reg.get(key).Reason)
	}
}

// So is one that panics when it is asked what it wraps, as those of the standard library do; of a sender it is an error like any other.
func TestTypedNilThatWraps(t *testing.T) {
	t.Parallel()
	var none *url.Error
	cfg := dedupe.Config{OnAbandoned: dedupe.Rerun, Outbox: outbox.New(outbox.SendFunc(func(context.Context, outbox.Dispatch) error { return none }))}
	reg := newRegister()
	l := newLedger(t, reg, cfg)
	s := inHandler(t, l, func(context.Context, *dedupe.Operation) error { return none })
	if s.State != dedupe.StateReleased || !strings.Contains(reg.get(key).Reason, "url.Error") {
		t.Errorf("got %v, reason %q; want released, with the error's type", s.State, reg.get(key).Reason)
	}
	s = inHandler(t, l, func(ctx context.Context, op *dedupe.Operation) error {
		return outbox.Send(ctx, op, dedupe.Outgoing{To: "replies"})
	})
	if _, err := l.Dispatch(t.Context(), s.Record, false); err == nil || !strings.Contains(err.Error(), "url.Error") {
		t.Errorf("sending: got %v, want an error with the type", err)
	}
}

// Whatever somebody gives as a reason, the record stays small enough to be written.
func TestReasonsOfAnswersAreCut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		long := strings.Repeat("é", 210_000)
		reg := newRegister()
		l := newLedger(t, reg, byMode["reconcile"])
		inHandler(t, l, func(context.Context, *dedupe.Operation) error { return errors.New("timed out") })
		c, err := reconcile.Take(t.Context(), l, key, reconcile.TakeOptions{})
		if err == nil {
			_, err = c.Resolve(t.Context(), dedupe.StateReleased, nil, long)
		}
		if n := len(reg.get(key).Reason); err != nil || n == 0 || n > 200 {
			t.Errorf("%v, a reason of %d bytes", err, n)
		}
		if _, err = operator.Override(t.Context(), l, reg.get(key), dedupe.Override{Action: dedupe.ActionRelease, Operator: "ann", Reason: long, Resend: "ann"}); err != nil {
			t.Error(err)
		}
		if n := len(reg.get(key).Reason); n == 0 || n > 200 {
			t.Errorf("an operator's reason has %d bytes", n)
		}
	})
}

// One observer's panic keeps nothing from the others.
func TestObserversAreIndependent(t *testing.T) {
	t.Parallel()
	var heard int
	l := newLedger(t, newRegister(), dedupe.Config{OnAbandoned: dedupe.Rerun, Logger: slog.New(slog.DiscardHandler), Observe: dedupe.Observers(
		func(context.Context, dedupe.Observation) { panic("boom") },
		func(context.Context, dedupe.Observation) { runtime.Goexit() },
		func(context.Context, dedupe.Observation) { heard++ },
	)})
	completing(t, l, dedupe.Result{})
	if heard < 2 {
		t.Errorf("the last observer heard of %d events, want the claim and the completion", heard)
	}
}

// The answer to the first call is the first to tell that the machine's clock is an hour slow: the lease is written anew before the handler starts.
func TestFirstClaimOfAWrongClock(t *testing.T) {
	t.Parallel()
	for _, off := range []time.Duration{-time.Hour, time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			ln := &line{register: newRegister()}
			l := newLedger(t, ln, byMode["reconcile"])
			a := claim(t, l, bodyA)
			ln.mu.Lock()
			ln.skew = off // known from now on
			ln.mu.Unlock()
			right := time.Now().Add(-off)
			a.Operation.Run(t.Context(), func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
				if left := ln.get(key).LockedUntil.Sub(right); left < 50*time.Second || left > 70*time.Second {
					t.Errorf("a clock off by %v: by the store's clock the lease has %v left when the handler starts, want a minute", off, left)
				}
				return dedupe.Result{}, nil
			}, dedupe.RunOptions{})
		})
	}
}

// What is to be sent does not vanish with the window, and is remembered for a window once it is sent.
func TestUnsentMessagesDoNotExpire(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		office, reg := &postOffice{}, newRegister()
		l := newLedger(t, reg, office.config(dedupe.Rerun))
		rec := completing(t, l, dedupe.Result{}, sendingTo(t, "mails"))
		time.Sleep(30 * 24 * time.Hour)
		a := claim(t, l, bodyA)
		wantOutcome(t, a, dedupe.OutcomeReplay)
		rec, err := l.Dispatch(t.Context(), rec, true)
		if left := time.Until(rec.ExpiresAt); err != nil || len(office.sent) != 1 || left < 29*24*time.Hour || left > 30*24*time.Hour {
			t.Errorf("%v, sent %d times, remembered for %v; want a window from now", err, len(office.sent), left)
		}
	})
}

// A key whose record expired is new, and so are its messages.
func TestIDsAfterTheWindowAreNew(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		office, reg := &postOffice{}, newRegister()
		l := newLedger(t, reg, office.config(dedupe.Rerun))
		for range 2 {
			rec := completing(t, l, dedupe.Result{}, sendingTo(t, "mails"))
			if _, err := l.Dispatch(t.Context(), rec, false); err != nil {
				t.Fatal(err)
			}
			time.Sleep(30 * 24 * time.Hour)
		}
		if a, b := office.sent[0].Messages[0].ID, office.sent[1].Messages[0].ID; a == b {
			t.Errorf("two operations sent with the id %s", a)
		}
	})
}

// A late owner is the only one who knows what it had to say: settled as completed meanwhile, its messages still go out.
func TestLateOwnersMessagesAreSent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		office, reg := &postOffice{}, newRegister()
		l := newLedger(t, reg, office.config(dedupe.Reconcile))
		s := claim(t, l, bodyA).Operation.Run(t.Context(), func(_ context.Context, op *dedupe.Operation) (dedupe.Result, error) {
			sendingTo(t, "mails")(op)
			rec := reg.get(key)
			rec.LockedUntil, rec.OwnerWroteAt = time.Now().Add(-time.Hour), time.Now().Add(-time.Hour)
			reg.put(rec) // as if it had been paused
			c, err := reconcile.Take(t.Context(), l, key, reconcile.TakeOptions{})
			if err == nil {
				_, err = c.Resolve(t.Context(), dedupe.StateCompleted, &dedupe.Result{Body: []byte("found")}, "found")
			}
			return dedupe.Result{Body: []byte("own")}, err
		}, dedupe.RunOptions{})
		if s.State != dedupe.StateCompleted || !s.Record.Undispatched() || string(reg.get(key).Result.Body) != "own" {
			t.Fatalf("got %v, %v, unsent %v", s.State, s.Err, s.Record.Undispatched())
		}
		if _, err := l.Dispatch(t.Context(), s.Record, false); err != nil || len(office.sent) != 1 {
			t.Errorf("%v, sent %d times", err, len(office.sent))
		}
	})
}

// Durations without measure overflow when they are added up: they are refused with what to give.
func TestDurationsWithoutMeasure(t *testing.T) {
	t.Parallel()
	const huge = time.Duration(math.MaxInt64)
	for name, cfg := range map[string]dedupe.Config{
		"Window": {Window: huge}, "FailedWindow": {Window: huge, FailedWindow: huge - 1}, "Lease": {Lease: huge, Window: huge}, "OwnerMargin": {OwnerMargin: huge},
		"SkewMargin": {SkewMargin: huge}, "AttentionAfter": {AttentionAfter: huge}, "DownstreamMemory": {DownstreamMemory: huge}, "OutcomeTimeout": {OutcomeTimeout: huge},
		"RenewEvery": {RenewEvery: huge},
	} {
		cfg.OnAbandoned = dedupe.Rerun
		if _, err := dedupe.NewLedger(newRegister(), cfg); err == nil || !strings.Contains(err.Error(), name+" is") || !strings.Contains(err.Error(), "years") {
			t.Errorf("%s: got %v", name, err)
		}
	}
	if _, err := dedupe.NewLedger(newRegister(), dedupe.Config{OnAbandoned: dedupe.Rerun, Window: 50 * 365 * 24 * time.Hour}); err != nil {
		t.Errorf("fifty years are refused: %v", err)
	}
}
