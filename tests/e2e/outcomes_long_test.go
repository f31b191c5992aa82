//go:build long

package e2e_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// An outcomeCase describes one way in which the handler's call to the bank can fail.
type outcomeCase struct {
	err    error
	paid   bool        // whether the bank actually made the payment
	before store.State // record state before the first lookup
	runs   int         // number of handler runs before the first lookup
}

func dialError(err error) error {
	return &net.OpError{Op: "dial", Net: "tcp", Err: os.NewSyscallError("connect", err)}
}

func outcomes() map[string]outcomeCase {
	reset := &net.OpError{Op: "write", Net: "tcp", Err: os.NewSyscallError("write", syscall.ECONNRESET)}
	noHost := &net.DNSError{Err: "no such host", Name: "bank.invalid", IsNotFound: true}
	return map[string]outcomeCase{
		"deadline":               {fmt.Errorf("charge: %w", context.DeadlineExceeded), true, store.StateUnknown, 1},
		"deadline-unpaid":        {fmt.Errorf("charge: %w", context.DeadlineExceeded), false, store.StateUnknown, 1},
		"reset":                  {fmt.Errorf("charge: %w", reset), true, store.StateUnknown, 1},
		"reset-joined":           {errors.Join(io.ErrUnexpectedEOF, reset), false, store.StateUnknown, 1},
		"status-504":             {errors.New("status 504"), true, store.StateUnknown, 1},
		"status-500":             {errors.New("status 500"), false, store.StateUnknown, 1},
		"refused-but-undeclared": {dialError(syscall.ECONNREFUSED), false, store.StateUnknown, 1},
		"refused": {
			fmt.Errorf("charge: %w", dedupe.NotCommitted(dialError(syscall.ECONNREFUSED))),
			false, store.StateCompleted, 2,
		},
		"refused-joined": {
			errors.Join(io.EOF, dedupe.NotCommitted(dialError(syscall.ECONNREFUSED))), true, store.StateUnknown, 1,
		},
		"no-such-host": {dedupe.NotCommitted(noHost), false, store.StateCompleted, 2},
		"permanent": {
			fmt.Errorf("charge: %w", dedupe.Permanent(errPlain)), false, store.StateFailed, 1,
		},
		"permanent-joined": {
			errors.Join(errPlain, fmt.Errorf("charge: %w", dedupe.Permanent(errPlain))), true, store.StateUnknown, 1,
		},
		"unknown": {dedupe.Unknown(errPlain), true, store.StateUnknown, 1},
		"unknown-with-a-rejection": {
			fmt.Errorf("two: %w", errors.Join(dedupe.NotCommitted(errPlain), dedupe.Unknown(errPlain))),
			true, store.StateUnknown, 1,
		},
	}
}

// When an error leaves the outcome unknown, the reconciler looks the payment up at the bank. Every payment that does
// not fail permanently is made exactly once. The test runs on SQS and DynamoDB.
// Reported elsewhere: a timeout was recorded as a failure, and the retry paid twice.
// https://github.com/aws-samples/sample-agentcore-cloudfront-x402-payments/issues/40
func TestAmbiguousErrorsAreReconciledWithoutPayingTwice(t *testing.T) {
	withAWS(t, func(t *testing.T, h *harness) {
		b, all := newBank(), outcomes()
		h.Config.Recovery = b.lookup(10 * time.Minute)
		h.Config.Backoff, h.Config.MaxBackoff = time.Second, time.Second
		h.Handle = func(ctx context.Context, op *dedupe.Operation, req order) (string, error) {
			o := all[op.Key().ID]
			switch {
			case h.RunCount(op.Key().ID) > 1:
				return b.pay(ctx, op, req)
			case o.paid:
				return b.payThen(ctx, op, func() error { return o.err })
			}
			return chargeReturning(ctx, op, o.err)
		}
		for id := range all {
			h.aws.sendKeyed(id, `{"amount":1}`)
		}
		w := h.StartWorker()
		elapse(time.Minute)
		for id := range all {
			h.aws.sendKeyed(id, `{"amount":1}`) // a duplicate
		}
		elapse(4 * time.Minute)
		for id, o := range all {
			h.WantRuns(id, o.runs)
			h.aws.wantState(keyOf(id), o.before)
		}
		elapse(3 * time.Hour)
		w.Stop()
		failed := 0
		for id, o := range all {
			if o.before == store.StateFailed {
				failed++
				b.wantEffects(t, id, 0)
				h.aws.wantState(keyOf(id), store.StateFailed)
				continue
			}
			b.wantEffects(t, id, 1)
			h.aws.wantState(keyOf(id), store.StateCompleted)
			h.WantRuns(id, 2) // The second run either pays or skips the step because the lookup found the payment.
		}
		if got := len(h.aws.left()); got != 0 {
			t.Errorf("%d messages are left, want none", got)
		}
		if got := len(h.aws.deadLetters()); got != 2*failed {
			t.Errorf("%d dead letters, want the %d failed ones and their copies", got, failed)
		}
	})
}
