package doctest_test

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store/memstore"
)

// This file tests the examples in docs/retries.md and checks the documented retry schedule against a running worker.

var (
	errNoSuchMailbox  = errors.New("no such mailbox")
	errMailboxFull    = errors.New("the mailbox is full")
	errMailServerDown = errors.New("the mail server is down")
	errMailTimeout    = errors.New("timeout")
)

// failingMailServer fails every call with the same error and records the time of each call.
type failingMailServer struct {
	err   error
	calls []time.Time
}

func (s *failingMailServer) deliver(context.Context, string) error {
	s.calls = append(s.calls, time.Now())
	return s.err
}

func retriedMailJob(send func(context.Context, string) error) consumer.Config {
	return consumer.Config{Operation: "send-invoice", Handler: consumer.Job(send), Recovery: dedupe.AtLeastOnce()}
}

var retriedMailMessage = consumertest.Message("invoice-17", `"ann@example.com"`)

// runMailJobFor enqueues one message and runs a worker for d on a fake clock.
func runMailJobFor(t *testing.T, cfg consumer.Config, d time.Duration) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		source := workertest.NewQueue(time.Minute)
		source.Send(retriedMailMessage)
		cfg.Source = source
		cfg.Store = memstore.New()
		c, err := consumer.New(cfg)
		if err != nil {
			t.Fatal(err)
		}
		w := workertest.StartWorker(t, c)
		time.Sleep(d)
		w.Stop()
	})
}

type backoffRange struct{ min, max time.Duration }

// documentedBackoff parses the backoff table in docs/retries.md and returns the range of each retry delay. It also
// checks the table's running totals.
func documentedBackoff(t *testing.T) (ranges []backoffRange) {
	t.Helper()
	rows := regexp.MustCompile(`(?m)^\| (\d+)(?: to (\d+))? \| (\S+) \| (\S+) \| (\S+) \|$`)
	var total time.Duration
	for _, row := range rows.FindAllStringSubmatch(read(t, "../../docs/retries.md"), -1) {
		lastAttempt, attemptErr := strconv.Atoi(cmp.Or(row[2], row[1]))
		shortest, shortestErr := time.ParseDuration(row[3])
		longest, longestErr := time.ParseDuration(row[4])
		if err := errors.Join(attemptErr, shortestErr, longestErr); err != nil {
			t.Fatal(err)
		}
		for len(ranges) < lastAttempt {
			ranges = append(ranges, backoffRange{shortest, longest})
			total += longest
		}
		if row[5] != total.String() || shortest != longest/2 {
			t.Errorf("got row %s, want a minimum delay of %v and a total of %v", row[0], longest/2, total)
		}
	}
	if len(ranges) == 0 {
		t.Fatal("got no rows in retries.md, want the table of delays")
	}
	return ranges
}

func (s *failingMailServer) wantDelays(t *testing.T, want []backoffRange) {
	t.Helper()
	if len(s.calls) != len(want)+1 {
		t.Fatalf("got %d attempts, want %d", len(s.calls), len(want)+1)
	}
	for i, r := range want {
		if got := s.calls[i+1].Sub(s.calls[i]); got < r.min || got > r.max {
			t.Errorf("after attempt %d: got a delay of %v, want %v to %v", i+1, got, r.min, r.max)
		}
	}
}

func TestDefaultBackoffFollowsTheDocumentedSchedule(t *testing.T) {
	t.Parallel()
	server := &failingMailServer{err: errMailTimeout}
	runMailJobFor(t, retriedMailJob(server.deliver), 7*time.Hour)
	server.wantDelays(t, documentedBackoff(t))
}

func TestRetrySettingsChangeTheSchedule(t *testing.T) {
	t.Parallel()
	server := &failingMailServer{err: errMailTimeout}
	cfg := retriedMailJob(server.deliver)
	cfg.MaxAttempts = 5              // Default 50, including the first attempt.
	cfg.Backoff = 30 * time.Second   // The first delay. Default 1 second.
	cfg.MaxBackoff = 2 * time.Minute // The longest delay. Default 10 minutes.
	cfg.Timeout = time.Minute        // The limit for one attempt. Default 1 hour.
	runMailJobFor(t, cfg, 10*time.Minute)
	server.wantDelays(t, []backoffRange{
		{15 * time.Second, 30 * time.Second},
		{30 * time.Second, time.Minute},
		{time.Minute, 2 * time.Minute},
		{time.Minute, 2 * time.Minute},
	})
}

func mailJobThatWrapsErrors(deliver func(context.Context, string) error) consumer.Config {
	send := func(ctx context.Context, to string) error {
		err := deliver(ctx, to)
		switch {
		case errors.Is(err, errNoSuchMailbox):
			return dedupe.Permanent(err) // No retry can help.
		case errors.Is(err, errMailboxFull):
			return dedupe.RetryAfter(err, time.Hour)
		case errors.Is(err, errMailServerDown):
			return dedupe.Unavailable(err)
		}
		return err
	}
	cfg := retriedMailJob(send)
	cfg.MaxAttempts = 2
	return cfg
}

func TestWrappedErrorsSkipOrDelayARetry(t *testing.T) {
	t.Parallel()
	missing := &failingMailServer{err: errNoSuchMailbox}
	runMailJobFor(t, mailJobThatWrapsErrors(missing.deliver), time.Minute)
	missing.wantDelays(t, nil)

	full := &failingMailServer{err: errMailboxFull}
	runMailJobFor(t, mailJobThatWrapsErrors(full.deliver), 3*time.Hour)
	full.wantDelays(t, []backoffRange{{time.Hour, time.Hour}})

	down := &failingMailServer{err: errMailServerDown}
	runMailJobFor(t, mailJobThatWrapsErrors(down.deliver), 5*time.Minute)
	if len(down.calls) <= 2 {
		t.Errorf("during an outage: got %d calls, want more than MaxAttempts", len(down.calls))
	}
}

func TestGiveUpNotifiesOnceAndBlocksDuplicates(t *testing.T) {
	t.Parallel()
	for reason, failure := range map[string]error{
		deadletter.GivenUp: dedupe.Permanent(errNoSuchMailbox), deadletter.Terminated: errMailTimeout,
	} {
		notifications := 0
		deliver := func(context.Context, string) error { return failure }
		notify := func(context.Context, string) error { notifications++; return nil }
		send := func(ctx context.Context, to string) error {
			err := deliver(ctx, to)
			if consumer.IsLastAttempt(ctx, err) {
				return dedupe.GiveUp(err, func(ctx context.Context) error { return notify(ctx, to) })
			}
			return err
		}
		w := consumertest.New(t)
		w.Run(retriedMailJob(send), retriedMailMessage, retriedMailMessage)
		if notifications != 1 || w.Outcomes[0].Reason != reason || w.Outcomes[1].Runs != 0 {
			t.Errorf("got %d notifications and %+v, want 1, %s and no second run", notifications, w.Outcomes, reason)
		}
	}
}

func TestPaymentThatGivesUpNotifiesOnlyIfNothingWasPaid(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		failure       error
		notifications int
		duplicateRuns int
	}{
		"rejected":  {dedupe.NotCommitted(errors.New("the account is locked")), 1, 0},
		"timed out": {context.DeadlineExceeded, 0, 1},
	} {
		bank, notifications := &refusingBank{err: c.failure}, 0
		sendSorry := func(context.Context, Refund) error { notifications++; return nil }
		cfg := refundThatGivesUp(bank, sendSorry)
		m := consumertest.Message("refund-17", Refund{Cents: 4200})
		w := consumertest.New(t)
		w.Run(cfg, m)
		bank.err = nil
		w.Run(cfg, m)
		if runs := w.Outcomes[0].Runs; notifications != c.notifications || runs != c.duplicateRuns {
			t.Errorf("%s: got %d notifications and %d runs of the duplicate, want %d and %d",
				name, notifications, runs, c.notifications, c.duplicateRuns)
		}
	}
}

// refusingBank fails each refund until its error is cleared.
type refusingBank struct{ err error }

func (b *refusingBank) Refund(context.Context, string, Refund) (string, error) { return "re_1", b.err }

func refundThatGivesUp(bank *refusingBank, sendSorry func(context.Context, Refund) error) consumer.Config {
	refund := func(ctx context.Context, downstreamKey string, r Refund) (string, error) {
		id, err := bank.Refund(ctx, downstreamKey, r)
		if consumer.IsLastAttempt(ctx, err) {
			return "", dedupe.GiveUp(err, func(ctx context.Context) error { return sendSorry(ctx, r) })
		}
		return id, err
	}
	return consumer.Config{
		Operation: "refund", Handler: consumer.Call(refund), Recovery: dedupe.SameKey(24 * time.Hour), MaxAttempts: 3,
	}
}
