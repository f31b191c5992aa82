// Package ledgertest holds the fixtures that the tests of the ledger share.
package ledgertest

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"reflect"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
)

// Body is the request of most tests.
const Body = `{"amount":100}`

// Key is the key of most tests.
var Key = dedupe.Key{Tenant: "acme", Operation: "refund", ID: "refund-4711"}

// Request fingerprints body.
func Request(t testing.TB, l *dedupe.Ledger, k dedupe.Key, body string) engine.Request {
	t.Helper()
	req, err := Engine(l).Request(k, []byte(body))
	if err != nil {
		t.Fatalf("request: %v", err)
	}
	return req
}

// Claim claims [Key] for a request with this body.
func Claim(t testing.TB, l *dedupe.Ledger, body string) engine.Answer {
	t.Helper()
	return ClaimKey(t, l, Key, body)
}

// ClaimKey claims k for a request with this body.
func ClaimKey(t testing.TB, l *dedupe.Ledger, k dedupe.Key, body string) engine.Answer {
	t.Helper()
	a, err := Engine(l).Claim(t.Context(), Request(t, l, k, body))
	if err != nil {
		t.Fatalf("claim: %v", err)
	}
	return a
}

// WantOutcome checks the answer to a claim.
func WantOutcome(t testing.TB, a engine.Answer, want dedupe.Outcome) {
	t.Helper()
	if a.Outcome != want {
		t.Fatalf("claim: got %v, want %v; the record is %s", a.Outcome, want, a.Record.State)
	}
	if (a.Operation != nil) != (want == dedupe.OutcomeClaimed) {
		t.Fatalf("claim: outcome %v with operation %v", a.Outcome, a.Operation)
	}
}

// InHandler claims [Key] and runs f as its handler.
func InHandler(t *testing.T, l *dedupe.Ledger, f func(ctx context.Context, op *dedupe.Operation) error) engine.Report {
	t.Helper()
	a := Claim(t, l, Body)
	WantOutcome(t, a, dedupe.OutcomeClaimed)
	return Run(t.Context(), a.Operation, func(ctx context.Context, op *dedupe.Operation) (dedupe.Result, error) {
		return dedupe.Result{}, f(ctx, op)
	})
}

// Completing completes [Key] with res. The handler first calls each function of also.
func Completing(t *testing.T, l *dedupe.Ledger, res dedupe.Result, also ...func(*dedupe.Operation)) store.Record {
	t.Helper()
	s := Run(t.Context(), Claim(t, l, Body).Operation,
		func(_ context.Context, op *dedupe.Operation) (dedupe.Result, error) {
			for _, f := range also {
				f(op)
			}
			return res, nil
		})
	if s.State != store.StateCompleted || s.Err != nil {
		t.Fatalf("got %v, %v, want completed", s.State, s.Err)
	}
	return s.Record
}

// LookedAt returns the record as a person sees it before deciding.
func LookedAt(ctx context.Context, l *dedupe.Ledger, key dedupe.Key) store.Record {
	rec, _ := l.Load(ctx, key)
	rec.Key = key
	return rec
}

// Twin returns a ledger with the settings of l on another store.
func Twin(t testing.TB, l *dedupe.Ledger, s store.Store) *dedupe.Ledger {
	t.Helper()
	twin, err := engine.New(s, Engine(l).Config())
	if err != nil {
		t.Fatal(err)
	}
	return engine.As[dedupe.Ledger](twin)
}

// Tuning returns the config's unexported values, so that a test can set one that would be derived from the lease.
func Tuning(cfg *dedupe.Config) *engine.Tuning {
	return (*engine.Tuning)(reflect.ValueOf(cfg).Elem().FieldByName("tuning").Addr().UnsafePointer())
}

// Tuned returns cfg with these values. The zero ones are derived.
func Tuned(cfg dedupe.Config, v engine.Tuning) dedupe.Config {
	*Tuning(&cfg) = v
	return cfg
}

// QuietReconciler makes a worker read the attention list every 20 minutes, and not every minute. An hour of fake time
// is free, but each read costs 32 queries through the AWS SDK. A redelivered message still prompts a lookup at once.
// The scan gets only two segments, because a test's table is small.
//
// With the tag long it does nothing, so that at night reconcilers meet workers as often as in production.
func QuietReconciler(cfg *dedupe.Config) {
	if !basetest.Long {
		Tuning(cfg).ListEvery = 20 * time.Minute
		Tuning(cfg).ScanSegments = 2
	}
}

// Marked is a recovery that marks every step, and makes an interrupted one unknown. It has no finders, so it accepts
// any step and asks nobody.
func Marked() dedupe.Recovery {
	return *engine.As[dedupe.Recovery](engine.Plan{Name: "Marked", Mode: store.RerunUnlessBegun, NeedsSteps: true})
}

// ByMode has one recovery for each mode.
var ByMode = map[string]dedupe.Recovery{
	"rerun": dedupe.AtLeastOnce(), "marked": Marked(), "no_rerun": dedupe.AtMostOnce(),
}

// NewLedger returns a ledger that claims under a recovery, as a consumer's does.
func NewLedger(t testing.TB, s store.Store, recovery dedupe.Recovery, cfg dedupe.Config) *dedupe.Ledger {
	t.Helper()
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	l, err := dedupe.NewLedger(s, cfg)
	if err != nil {
		t.Fatal(err)
	}
	with, err := Engine(l).With(engine.PlanOf(recovery))
	if err != nil {
		t.Fatal(err)
	}
	return engine.As[dedupe.Ledger](with)
}

// Do is [dedupe.Do] under the recovery that l got from [NewLedger].
func Do[R any](
	ctx context.Context, l *dedupe.Ledger, key dedupe.Key, request []byte,
	fn func(context.Context, *dedupe.Operation) (R, error), opts ...dedupe.Option,
) (dedupe.Reply[R], error) {
	return dedupe.Do(ctx, l, key, request, *engine.As[dedupe.Recovery](Engine(l).Config().Plan), fn, opts...)
}

// InStep runs f as the only step of a handler, and returns what f returned. The step's id is "done".
func InStep[R any](
	ctx context.Context, op *dedupe.Operation, name string, f func(ctx context.Context, key string) (R, error),
) (r R, err error) {
	_, err = dedupe.Step(ctx, op, name, func(ctx context.Context, key string) (_ string, err error) {
		r, err = f(ctx, key)
		return "done", err
	})
	return r, err
}

// Engine gives access to the calls that applications do not see.
func Engine(l *dedupe.Ledger) *engine.Ledger { return engine.LedgerOf(l) }

// A Handler is a handler as applications write it.
type Handler func(context.Context, *dedupe.Operation) (dedupe.Result, error)

// Call is h as an [engine.Handler].
func (h Handler) Call(ctx context.Context, op *engine.Operation) (dedupe.Result, error) {
	return h(ctx, engine.As[dedupe.Operation](op))
}

// Run runs h and records its outcome.
func Run(ctx context.Context, op *engine.Operation, h Handler) engine.Report {
	return op.Run(ctx, h.Call)
}

// RunWith is [Run] as a worker does it: on the caller's goroutine, and with conditions.
func RunWith(ctx context.Context, op *engine.Operation, h Handler, c engine.Conditions) (r engine.Report) {
	if handlerCtx, _ := op.Start(ctx); handlerCtx != nil {
		op.Call(handlerCtx, h.Call)
	}
	op.Finish(ctx, c, &r)
	return r
}

// RunUntil is [Run] in a process that dies when died is closed. Then no lease is renewed and no outcome is recorded.
func RunUntil(ctx context.Context, op *engine.Operation, h Handler, died <-chan struct{}) (r engine.Report) {
	if handlerCtx, _ := op.Start(ctx); handlerCtx != nil {
		returned := make(chan struct{})
		go func() {
			defer close(returned)
			op.Call(handlerCtx, h.Call)
		}()
		select {
		case <-returned:
		case <-died:
			op.StopRenewing()
			err := errors.New("handler did not return in time")
			return engine.Report{State: store.StateInProgress, Outcome: dedupe.OutcomeLost, HandlerErr: err, Err: err}
		}
	}
	op.Finish(ctx, engine.Conditions{}, &r)
	return r
}

// Returning is a handler that returns at once.
func Returning(err error) Handler {
	return func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
		return dedupe.Result{Status: 200, Body: []byte(`"done"`)}, err
	}
}

// Terminate ends an operation as an operator who has paid it by check. The key need not have a record.
func Terminate(t testing.TB, l *dedupe.Ledger, key dedupe.Key) {
	t.Helper()
	const operator, reason = "ann", "paid by check"
	rec := LookedAt(t.Context(), l, key)
	var decision rules.Event = rules.Resolve{
		To: store.StateTerminated, Operator: operator, Reason: reason, NewOwner: operator,
	}
	if rec.State == store.StateAbsent {
		decision = rules.Override{
			Action: rules.ActionImport, Terminated: true, Operator: operator, Reason: reason, NewOwner: operator,
		}
	}
	if _, err := Engine(l).Apply(t.Context(), rec, decision); err != nil {
		t.Errorf("terminate: %v", err)
	}
}
