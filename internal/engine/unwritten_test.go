package engine_test

import (
	"bytes"
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

// An unwritten outcome occupies a worker slot. It is logged at once and then every minute, and reported to the runtime.
func TestUnwrittenOutcomeIsTold(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		ln := &line{Register: newRegister()}
		l := newLedger(t, ln, dedupe.AtLeastOnce(), dedupe.Config{
			Logger: slog.New(slog.NewTextHandler(&log, nil)),
		})
		op := claim(t, l, bodyA).Operation
		ln.Set(neverArrives)
		time.AfterFunc(10*time.Minute, func() { ln.Set(noFault) })
		var errs, nils int
		s := ledgertest.RunWith(t.Context(), op, func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
			return dedupe.Result{}, nil
		}, engine.Conditions{Unwritten: func(err error) {
			if err != nil {
				errs++
			} else {
				nils++
			}
		}})
		if s.State != store.StateCompleted || errs < 10 || nils != 1 {
			t.Errorf("got %v, %v; told %d errors and %d times that it is over; want many and once",
				s.State, s.Err, errs, nils)
		}
		if n := strings.Count(log.String(), "cannot be written"); n < 9 || n > 12 {
			t.Errorf("logged %d times in ten minutes, want once a minute:\n%s", n, log.String())
		}
	})
}

// A failure is not reported if an immediate retry succeeds.
func TestOneFailedTryIsNotTold(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		ln := &line{Register: newRegister()}
		l := newLedger(t, ln, dedupe.AtLeastOnce(), dedupe.Config{
			Logger: slog.New(slog.NewTextHandler(&log, nil)),
		})
		op := claim(t, l, bodyA).Operation
		ln.Fail(loseAnswer)
		s := ledgertest.RunWith(t.Context(), op, func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
			return dedupe.Result{}, nil
		}, engine.Conditions{Unwritten: func(err error) { t.Errorf("told %v", err) }})
		if s.State != store.StateCompleted || log.Len() > 0 {
			t.Errorf("got %v, logged %q", s.State, log.String())
		}
	})
}
