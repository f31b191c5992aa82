package results_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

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
		for what, cfg := range map[string]dedupe.Config{
			"blobs": {Results: keeper(t, results.Config{Blobs: f}), MaxResult: 10},
			"codec": {Results: keeper(t, results.Config{Codec: f})},
		} {
			t.Run(what+" "+name, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					cfg.Logger = slog.New(slog.DiscardHandler)
					reg := newRegister()
					l := newLedger(t, reg, dedupe.AtLeastOnce(), cfg)
					began := time.Now()
					rec := completing(t, l, dedupe.Result{Status: 201, Body: []byte("a body of more than ten bytes")})
					took := time.Since(began)
					if rec.Result.Omitted == "" || rec.Result.Status != 201 || took > time.Minute {
						t.Errorf("completed after %v with %+v; want it soon, without its body", took, rec.Result)
					}
					before := reg.Get(key).Revision
					time.Sleep(2 * time.Hour)
					if reg.Get(key).Revision != before {
						t.Error("a renewal was left behind")
					}
				})
			})
		}
	}
}

// What hangs is bounded, since each holds a result in memory. Results that need neither codec nor blob store are kept
// meanwhile, and all of them once it returns.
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
		l := newLedger(t, newRegister(), dedupe.AtLeastOnce(), dedupe.Config{
			Results:   keeper(t, results.Config{Blobs: hangs}),
			MaxResult: 10, Logger: slog.New(slog.DiscardHandler),
		})
		omitted := func(id, body string) string {
			reply, err := ledgertest.Engine(l).Request(dedupe.Key{Operation: "refund", ID: id}, []byte("1"))
			if err != nil {
				t.Fatal(err)
			}
			a, err := ledgertest.Engine(l).Claim(t.Context(), reply)
			if err != nil {
				t.Fatal(err)
			}
			s := ledgertest.Run(t.Context(), a.Operation,
				func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
					return dedupe.Result{Body: []byte(body)}, nil
				})
			if s.State != store.StateCompleted {
				t.Fatalf("got %v, %v; want it completed", s.State, s.Err)
			}
			return s.Record.Result.Omitted
		}
		for i := range 200 {
			if got := omitted(fmt.Sprint("large-", i), "a body of more than ten bytes"); got != store.OmittedNotKept {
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
		l := newLedger(t, reg, dedupe.AtMostOnce(), dedupe.Config{
			Results:   keeper(t, results.Config{Blobs: hangs}),
			MaxResult: 10, Logger: slog.New(slog.DiscardHandler),
		})
		inHandler(t, l, func(context.Context, *dedupe.Operation) error { return errors.New("timed out") })
		c, err := engine.Take(t.Context(), ledgertest.Engine(l), key, engine.TakeOptions{})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		_, err = c.Resolve(ctx, rules.Resolve{
			To: store.StateCompleted, Result: &dedupe.Result{Body: []byte("a body of more than ten bytes")},
			Operator: "ann",
		})
		if err != nil {
			t.Error(err)
		}
		if rec := reg.Get(key); rec.State != store.StateCompleted || rec.Result.Omitted == "" || ctx.Err() != nil {
			t.Errorf("got %v with %+v, want completed without a body, in time", rec.State, rec.Result)
		}
	})
}
