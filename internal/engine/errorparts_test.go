package engine_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// attemptErrors behaves like the error of retry-go, whose Unwrap returns only the last attempt's error.
type attemptErrors []error

func (e attemptErrors) Error() string          { return "all attempts failed" }
func (e attemptErrors) Unwrap() error          { return e[len(e)-1] }
func (e attemptErrors) WrappedErrors() []error { return e }

func TestDoubtInAnyAttemptOfARetryHelperWins(t *testing.T) {
	t.Parallel()
	timeout, badGateway, noFunds := context.DeadlineExceeded, errors.New("status 502"), errors.New("no funds")
	refused := &net.OpError{Op: "dial", Err: errors.New("connection refused")}
	down, declined := dedupe.Unavailable(refused), dedupe.Permanent(noFunds)
	for name, combine := range map[string]func(...error) error{
		"errors.Join": errors.Join, "WrappedErrors": func(errs ...error) error { return attemptErrors(errs) },
	} {
		for _, c := range []struct {
			name string
			err  error
			want store.State
		}{
			{"a timeout, then an outage", combine(timeout, down), store.StateUnknown},
			{"a timeout, then a decline", combine(timeout, declined), store.StateUnknown},
			{"a wrapped timeout, then an outage", combine(dedupe.Unavailable(timeout), down), store.StateUnknown},
			{"a 502, then an outage", combine(badGateway, down), store.StateUnknown},
			{"a 502, then a decline", fmt.Errorf("refund: %w", combine(badGateway, declined)), store.StateUnknown},
			{"Unknown, then an outage", combine(dedupe.Unknown(badGateway), down), store.StateUnknown},
			{"Unavailable around a timeout", dedupe.Unavailable(combine(timeout, refused)), store.StateUnknown},
			{"NotCommitted around a timeout", dedupe.NotCommitted(combine(timeout, refused)), store.StateUnknown},
			{"Permanent around a timeout", dedupe.Permanent(combine(timeout, noFunds)), store.StateUnknown},
			{"a login that always times out", dedupe.NotCommitted(combine(timeout, timeout)), store.StateRetryable},
			{"two outages", combine(down, down), store.StateRetryable},
			{"an unused slot", combine(nil, down), store.StateRetryable},
			{"an outage, then a decline", combine(down, declined), store.StateFailed},
			{"a refused connection, then a decline", combine(refused, declined), store.StateFailed},
			{"Permanent around two declines", dedupe.Permanent(combine(noFunds, noFunds)), store.StateFailed},
		} {
			if got := stateAfterStepError(t, c.err); got != c.want {
				t.Errorf("%s, %s: got %v, want %v", name, c.name, got, c.want)
			}
		}
	}
}

func TestSentinelInErrorfKeepsTheWrappersMeaning(t *testing.T) {
	t.Parallel()
	errRefund, cause := errors.New("refund failed"), errors.New("the bank said no")
	for wrapped, want := range map[error]store.State{
		dedupe.Permanent(cause): store.StateFailed, dedupe.Unavailable(cause): store.StateRetryable,
	} {
		if got := stateAfterStepError(t, fmt.Errorf("%w: %w", errRefund, wrapped)); got != want {
			t.Errorf("got %v, want %v", got, want)
		}
	}
}

func stateAfterStepError(t *testing.T, stepErr error) store.State {
	t.Helper()
	return inHandler(t, newClient(t, newMapStore(), byMode["marked"], dedupe.Config{}),
		func(ctx context.Context, op *dedupe.Operation) error {
			_, err := step(ctx, op, "charge", stepErr)
			return err
		}).State
}

func TestErrorSaysWhyAJoinedWrapperWasIgnored(t *testing.T) {
	t.Parallel()
	declined, txDone := dedupe.Permanent(errors.New("declined")), errors.New("the transaction is done")
	for name, c := range map[string]struct {
		err       error
		explained bool
	}{
		"a joined sentinel":     {fmt.Errorf("pay: %w", errors.Join(declined, txDone)), true},
		"the fix":               {fmt.Errorf("%w: %w", txDone, declined), false},
		"no wrapper":            {errors.Join(errors.New("502"), txDone), false},
		"a timeout is in doubt": {errors.Join(declined, txDone, context.DeadlineExceeded), false},
	} {
		for where, handler := range map[string]func(context.Context, *dedupe.Operation) error{
			"handler": func(context.Context, *dedupe.Operation) error { return c.err },
			"step": func(ctx context.Context, op *dedupe.Operation) error {
				pay := func(context.Context, string) (string, error) { return "", c.err }
				_, err := dedupe.Step(ctx, op, "pay", pay)
				return err
			},
		} {
			run := inHandler(t, newClient(t, newMapStore(), dedupe.AtMostOnce(), dedupe.Config{}), handler)
			if got := strings.Count(run.Record.Reason, "not errors.Join") == 1; got != c.explained {
				t.Errorf("%s in a %s: got %q, want explained=%t", name, where, run.Record.Reason, c.explained)
			}
			if failed := run.State == store.StateFailed; failed != (name == "the fix") {
				t.Errorf("%s in a %s: got the state %v", name, where, run.State)
			}
		}
	}
}
