package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptrace"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
)

// A statusError has the methods of an error of grpc-go. The tests in proof/clients use the real one.
type statusError struct{ code, text string }

func (e statusError) Error() string           { return e.text }
func (e statusError) GRPCStatus() statusError { return e }
func (e statusError) Code() string            { return e.code }

// callsUntilTheEnd runs a handler whose first call fails, as a job and as a step.
func callsUntilTheEnd(t *testing.T, fail func(context.Context) error, want consumertest.End, wantCalls int) {
	t.Helper()
	calls := 0
	call := func(ctx context.Context, _ struct{}) error {
		if calls++; calls == 1 {
			return fail(ctx)
		}
		return nil
	}
	inStep := func(ctx context.Context, op *dedupe.Operation, v struct{}) (string, error) {
		return dedupe.Step(ctx, op, "pay", func(ctx context.Context, _ string) (string, error) {
			return "id", call(ctx, v)
		})
	}
	for kind, handler := range map[string]consumer.Handler{"job": consumer.Job(call), "step": consumer.JSON(inStep)} {
		calls = 0
		cfg := consumer.Config{Operation: "pay", Handler: handler, Recovery: dedupe.AtMostOnce()}
		end := consumertest.New(t).Run(cfg, consumertest.Message("p-1", struct{}{}))
		if end != want || calls != wantCalls {
			t.Errorf("%s: got %v after %d calls, want %v after %d", kind, end, calls, want, wantCalls)
		}
	}
}

func TestGRPCStatusOfABrokenConnectionProvesNothingWhateverWrapsIt(t *testing.T) {
	t.Parallel()
	broken, other := statusError{code: "Unavailable"}, errors.New("other")
	for name, err := range map[string]error{
		"Unavailable":     dedupe.Unavailable(broken),
		"NotCommitted":    dedupe.NotCommitted(broken),
		"Permanent":       dedupe.Permanent(broken),
		"RetryWithNewKey": dedupe.RetryWithNewKey(broken),
		"two marks":       dedupe.Unavailable(dedupe.NotCommitted(broken)),
		"%w":              fmt.Errorf("a: %w", dedupe.NotCommitted(fmt.Errorf("b: %w", broken))),
		"%v":              dedupe.NotCommitted(errors.New("bank: rpc error: code = Unavailable desc = EOF")),
		"a join inside":   dedupe.NotCommitted(errors.Join(other, broken)),
		"a join outside":  errors.Join(dedupe.Permanent(other), broken),
		"after a refusal": dedupe.Permanent(errors.Join(statusError{code: "NotFound"}, broken)),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			callsUntilTheEnd(t, func(context.Context) error { return err }, consumertest.Unknown, 1)
		})
	}
	t.Run("provider.Error", func(t *testing.T) {
		t.Parallel()
		callsUntilTheEnd(t, func(ctx context.Context) error {
			if trace := httptrace.ContextClientTrace(ctx); trace != nil {
				trace.GetConn("login.test:443") // An HTTP request that never left says nothing about the gRPC call.
			}
			return provider.Error(ctx, nil, broken)
		}, consumertest.Unknown, 1)
	})
}

func TestOnlyAGRPCCodeThatAServerChoosesCanBeMarked(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		codes string
		want  consumertest.End
		calls int
	}{
		{"Canceled Unknown DeadlineExceeded ResourceExhausted Unimplemented Internal", consumertest.Unknown, 1},
		{"Unavailable DataLoss OK Code(17)", consumertest.Unknown, 1},
		{"InvalidArgument NotFound AlreadyExists FailedPrecondition Aborted OutOfRange", consumertest.Completed, 2},
		{"PermissionDenied Unauthenticated", consumertest.Completed, 2},
	} {
		for code := range strings.FieldsSeq(c.codes) {
			t.Run(code, func(t *testing.T) {
				t.Parallel()
				err := dedupe.NotCommitted(statusError{code, "rpc error: code = " + code + " desc = no"})
				callsUntilTheEnd(t, func(context.Context) error { return err }, c.want, c.calls)
			})
		}
	}
}
