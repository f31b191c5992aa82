package reconcile_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// declineRetry calls Do for a payment whose first response was lost, at a bank that now declines it.
func (s *laggingService) declineRetry() dedupe.Reply[string] {
	reply, _ := dedupe.Do(s.t.Context(), s.client, laggingKey(0), []byte("null"), s.recovery,
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			id, err := dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
				s.calls.Add(1)
				return "", dedupe.Permanent(errors.New("account_closed"))
			})
			if errors.Is(err, dedupe.ErrDeclined) {
				return err.Error(), nil
			}
			return id, err
		})
	return reply
}

// withDeclinedRetry starts a test just after the decline. logged reports whether the log has had a text since then.
func withDeclinedRetry(t *testing.T, test func(s *laggingService, logged func(string) bool)) {
	t.Helper()
	withLaggingService(t, func(s *laggingService) {
		r := s.startReconciler()
		s.do(0)
		time.Sleep(firstLookupAfter + time.Hour + time.Minute)
		before := len(s.log.String())
		basetest.WantEqual(s.t, "action after the decline", s.declineRetry().Action, dedupe.ActionRetry)
		r.Enqueue(laggingKey(0))
		test(s, func(text string) bool { return strings.Contains(s.log.String()[before:], text) })
		basetest.WantEqual(s.t, "calls", s.calls.Load(), 2)
	})
}

func TestDeclineStandsOnlyMaxSearchLagAfterIt(t *testing.T) {
	t.Parallel()
	withDeclinedRetry(t, func(s *laggingService, logged func(string) bool) {
		confirmAt := time.Now().Add(firstLookupAfter + time.Hour).UTC()
		time.Sleep(time.Until(confirmAt) - time.Second)
		basetest.WantEqual(s.t, "action before the deadline", s.declineRetry().Action, dedupe.ActionRetry)
		time.Sleep(2 * time.Second)
		basetest.WantEqual(s.t, "value", s.declineRetry().Value, "account_closed")
		for text, want := range map[string]bool{
			"confirm_at=" + confirmAt.Format(time.RFC3339): true, "nothing will be resent": true,
			"confirmed a decline": true, "resend_at": false, "sent again": false, "level=ERROR": false,
		} {
			basetest.WantEqual(s.t, "logged "+text, logged(text), want)
		}
	})
}

func TestPaymentThatShowsUpAfterItsDeclineNeedsAnOperator(t *testing.T) {
	t.Parallel()
	withDeclinedRetry(t, func(s *laggingService, logged func(string) bool) {
		time.Sleep(time.Hour)
		s.shows.Store(true)
		time.Sleep(5 * time.Minute)
		basetest.WantEqual(s.t, "action", s.declineRetry().Action, dedupe.ActionDeadLetter)
		basetest.WantEqual(s.t, "logged the cause", logged("a lookup then found the step"), true)
		basetest.WantEqual(s.t, "the reason has the id", strings.Contains(s.record(0).Reason, "found found;"), true)
	})
}

func TestFailingSearchNeverConfirmsADecline(t *testing.T) {
	t.Parallel()
	withDeclinedRetry(t, func(s *laggingService, _ func(string) bool) {
		time.Sleep(30 * time.Minute)
		s.fails.Store(true)
		time.Sleep(3 * time.Hour)
		basetest.WantEqual(s.t, "action", s.declineRetry().Action, dedupe.ActionRetry)
	})
}
