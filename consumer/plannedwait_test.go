package consumer_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

const plannedWaitLine = "waiting as planned"

func TestLogShowsThePlannedWaitFromTheStartAndOnlyWhileItLasts(t *testing.T) {
	t.Parallel()
	withSearchLag(t, 100, func(e *searchLagEnv) {
		resendAt := time.Now().Add(time.Hour + 3*time.Minute + 5*time.Second).UTC().Format(time.RFC3339)
		e.send(2, "")
		_, stop := e.start(e.cfg)
		defer stop()
		elapse(time.Second)
		wantLines(t, &e.log, "nobody needs to act, because a lookup.* resend_at="+resendAt, 2)
		elapse(30*time.Minute + 30*time.Second)
		got := strings.Count(e.log.String(), "waiting=2 first_resend_at="+resendAt+" last_resend_at="+resendAt)
		if got < 29 || got > 31 {
			t.Errorf("got %d lines about the wait in 30 minutes, want one a minute:\n%s", got, &e.log)
		}
		elapse(40 * time.Minute)
		e.want(4, 0, 0)
		lines := strings.Count(e.log.String(), plannedWaitLine)
		elapse(time.Hour)
		wantLines(t, &e.log, plannedWaitLine, lines)
		wantLines(t, &e.log, "operator", 0)
		wantLines(t, &e.log, " unknown=[1-9]", 1)
	})
}

func TestStatusNeedsAnOperatorBeforeAPaymentPages(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		lookupErr  error
		plannedFor time.Duration
	}{
		"resends keep ending unknown": {nil, 2 * time.Hour},
		"lookups keep failing":        {errPlain, 4 * time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withSearchLag(t, 100, func(e *searchLagEnv) {
				keys := make(chan dedupe.Key, 1)
				e.cfg.Handler = consumer.Call(func(context.Context, string, payment) (string, error) {
					return "", errPlain
				})
				e.cfg.Recovery = reconcile.Lookup(2*time.Minute,
					func(_ context.Context, q reconcile.Query) (string, bool, error) {
						select {
						case keys <- q.OperationKey:
						default:
						}
						return "", false, c.lookupErr
					})
				e.send(1, "")
				start := time.Now()
				_, stop := e.start(e.cfg)
				defer stop()
				key := <-keys
				needsOperator := func() bool { return e.statusOf(key).NeedsOperator }
				for ; time.Since(start) < c.plannedFor; elapse(10 * time.Second) {
					basetest.WantEqual(t, "NeedsOperator after "+time.Since(start).String(), needsOperator(), false)
				}
				const page = "alert=ClaimonceNeedsAttention"
				for !strings.Contains(e.log.String(), page) && time.Since(start) < 3*time.Hour {
					elapse(time.Minute)
				}
				basetest.WantEqual(t, "NeedsOperator when paged", needsOperator(), true)
				lines := strings.Count(e.log.String(), plannedWaitLine)
				elapse(10 * time.Minute)
				wantLines(t, &e.log, plannedWaitLine, lines)
			})
		})
	}
}

func (e *searchLagEnv) statusOf(key dedupe.Key) dedupe.Status[string] {
	e.t.Helper()
	client, err := dedupe.NewClient(e.records, dedupe.Config{})
	if err != nil {
		e.t.Fatal(err)
	}
	status, err := dedupe.StatusOf[string](e.t.Context(), client, key)
	if err != nil {
		e.t.Fatal(err)
	}
	return status
}
