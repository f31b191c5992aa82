package reconcile_test

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// firstLookupAfter is the default lease and clock skew, plus a maxLatency of two minutes.
const firstLookupAfter = 185 * time.Second

// A laggingService calls Do for payments whose first response is lost, at a bank whose search the test controls.
type laggingService struct {
	t        *testing.T
	records  store.Store
	client   *dedupe.Client
	recovery dedupe.Recovery
	log      lockedText

	shows, fails, down atomic.Bool
	searchTime         time.Duration
	calls, searches    atomic.Int64
}

func withLaggingService(t *testing.T, test func(*laggingService)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &laggingService{t: t, records: memstore.New()}
		s.recovery = reconcile.Lookup(2*time.Minute, s.find)
		s.connect(dedupe.Config{})
		test(s)
	})
}

func (s *laggingService) connect(cfg dedupe.Config) {
	cfg.ReconcileGroup, cfg.Logger = "api", slog.New(slog.NewTextHandler(&s.log, nil))
	var err error
	s.client, err = dedupe.NewClient(s.records, cfg)
	basetest.Must(s.t, err)
}

func (s *laggingService) find(_ context.Context, q reconcile.Query) (id string, found bool, err error) {
	s.searches.Add(1)
	time.Sleep(s.searchTime)
	if s.fails.Load() {
		return "", false, errBankDown
	}
	return "found", s.shows.Load() || q.OperationKey.ID == successID, nil
}

func laggingKey(n int) dedupe.Key { return dedupe.Key{Operation: "pay", ID: strconv.Itoa(n)} }

func (s *laggingService) do(n int) dedupe.Reply[string] {
	reply, _ := dedupe.Do(s.t.Context(), s.client, laggingKey(n), []byte("null"), s.recovery,
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
				if s.calls.Add(1); op.Attempt() == 1 || s.down.Load() {
					return "", errBankDown
				}
				return "resent", nil
			})
		})
	return reply
}

// loseResponses makes each payment in a process of its own, so that their failures are no burst.
func (s *laggingService) loseResponses(payments int) {
	for n := range payments {
		s.connect(dedupe.Config{})
		s.do(n)
	}
}

// successID is the key of a payment that succeeds, and that the search always shows.
const successID = "success"

func (s *laggingService) succeed() {
	key := dedupe.Key{Operation: "pay", ID: successID}
	_, err := dedupe.Do(s.t.Context(), s.client, key, []byte("null"), s.recovery,
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) { return "found", nil })
		})
	basetest.Must(s.t, err)
}

func (s *laggingService) record(n int) store.Record {
	rec, err := s.records.Load(s.t.Context(), laggingKey(n))
	basetest.Must(s.t, err)
	return rec
}

func (s *laggingService) startReconciler() *reconcile.Reconciler {
	r, err := reconcile.New(s.client, "pay", s.recovery, reconcile.Config{ScanInterval: reconcile.NeverScan})
	basetest.Must(s.t, err)
	done := make(chan error)
	go func() { done <- r.Run(s.t.Context()) }()
	s.t.Cleanup(func() { basetest.Must(s.t, <-done) })
	return r
}

// scheduleReconciler calls RunOnce on one reconciler every five minutes, as a warm Lambda function does.
func (s *laggingService) scheduleReconciler(timeout time.Duration) {
	r, err := reconcile.New(s.client, "pay", s.recovery, reconcile.Config{ScanInterval: reconcile.NeverScan})
	basetest.Must(s.t, err)
	var running sync.WaitGroup
	running.Go(func() {
		for next := time.Now(); backoff.Sleep(s.t.Context(), time.Until(next)); next = next.Add(5 * time.Minute) {
			ctx, cancel := context.WithTimeout(s.t.Context(), timeout)
			_ = r.RunOnce(ctx) // The test's end cancels it.
			cancel()
		}
	})
	s.t.Cleanup(running.Wait)
}

func TestPaymentThatIsNotFoundIsResentAfterAnHourWithoutPaging(t *testing.T) {
	t.Parallel()
	withLaggingService(t, func(s *laggingService) {
		resendAt, r := time.Now().Add(firstLookupAfter+time.Hour).UTC(), s.startReconciler()
		s.do(0)
		for time.Until(resendAt) > time.Minute {
			time.Sleep(time.Minute)
			b := r.Backlog()
			if isOld := time.Since(b.NeedsAttentionSince) > 5*time.Minute; b.NeedsOperator > 0 ||
				!b.NeedsAttentionSince.IsZero() && isOld {
				t.Fatalf("got %+v, want a backlog that pages nobody", b)
			}
		}
		rec := s.record(0)
		basetest.WantEqual(t, "the end of the hold, which older versions honor", rec.Reconcile.Until, resendAt)
		basetest.WantEqual(t, "searches", s.searches.Load(), 8)
		basetest.WantEqual(t, "history entries", len(rec.History), 2)
		basetest.WantEqual(t, "the history's deadline", rec.History[1].Until, resendAt)
		basetest.WantEqual(t, "log lines with the deadline, for the attempt and for its first lookup",
			strings.Count(s.log.String(), " resend_at="+resendAt.Format(time.RFC3339)), 2)

		time.Sleep(time.Minute)
		basetest.WantEqual(t, "state", s.record(0).State, store.StateRetryable)
		basetest.WantEqual(t, "result", s.do(0).Value, "resent")
	})
}

func TestPaymentThatShowsUpIsSettledSoonAndItsMessageIsNotOverdue(t *testing.T) {
	t.Parallel()
	withLaggingService(t, func(s *laggingService) {
		r := s.startReconciler()
		s.do(0)
		time.Sleep(6 * time.Minute)
		s.shows.Store(true)
		time.Sleep(2 * time.Minute)
		basetest.WantEqual(t, "the step's id", s.record(0).Steps[0].ProviderID, "found")

		time.Sleep(time.Hour) // The caller was told to return at the end of the wait.
		basetest.WantEqual(t, "stuck operations", r.Backlog().NeedsOperator, 0)
		time.Sleep(10 * time.Minute)
		basetest.WantEqual(t, "stuck operations, once the caller is overdue", r.Backlog().NeedsOperator, 1)
	})
}

func TestMessageOfAResendThatIsFoundMayStillBeAsleep(t *testing.T) {
	t.Parallel()
	withLaggingService(t, func(s *laggingService) {
		r := s.startReconciler()
		s.down.Store(true)
		s.do(0)
		time.Sleep(firstLookupAfter + time.Hour + time.Second)
		s.do(0)
		s.shows.Store(true)
		time.Sleep(time.Hour)
		basetest.WantEqual(t, "the step's id", s.record(0).Steps[0].ProviderID, "found")
		basetest.WantEqual(t, "stuck operations", r.Backlog().NeedsOperator, 0)
	})
}

func TestCallerIsToldTheDeadlineButMayAskEarlier(t *testing.T) {
	t.Parallel()
	withLaggingService(t, func(s *laggingService) {
		time.Sleep(s.do(0).RetryAfter)
		for _, left := range []time.Duration{time.Hour, 40 * time.Minute} {
			if got := s.do(0).RetryAfter; (got - left).Abs() > 5*time.Second {
				t.Errorf("got RetryAfter %v, want about %v", got, left)
			}
			s.do(0)
			time.Sleep(20 * time.Minute)
		}
		basetest.WantEqual(t, "searches by four calls, two at a time", s.searches.Load(), 2)
		s.do(0)
		time.Sleep(10 * time.Second)
		s.shows.Store(true)
		basetest.WantEqual(t, "result", s.do(0).Value, "found")
		basetest.WantEqual(t, "calls", s.calls.Load(), 1)
	})
}

func TestSearchThatBeganBeforeTheDeadlineDoesNotCount(t *testing.T) {
	t.Parallel()
	withLaggingService(t, func(s *laggingService) {
		s.searchTime = 20 * time.Second
		s.do(0)
		time.Sleep(firstLookupAfter + time.Hour - 10*time.Second)
		s.do(0)
		basetest.WantEqual(t, "calls", s.calls.Load(), 1)
	})
}

func TestOutageOfHoursProlongsTheWait(t *testing.T) {
	t.Parallel()
	withLaggingService(t, func(s *laggingService) {
		s.startReconciler()
		for n := range 30 { // one payment every four minutes, so each gap would allow a probe
			s.do(n)
			time.Sleep(4 * time.Minute)
		}
		time.Sleep(50 * time.Minute)
		basetest.WantEqual(t, "state 54 minutes after the last failure", s.record(0).State, store.StateUnknown)
		time.Sleep(8 * time.Minute)
		for n := range 5 {
			if s.record(n).State == store.StateRetryable {
				return
			}
		}
		t.Error("no payment was released an hour after the last failure")
	})
}

func TestFailingLookupPagesDuringTheWait(t *testing.T) {
	t.Parallel()
	withLaggingService(t, func(s *laggingService) {
		s.fails.Store(true)
		r := s.startReconciler()
		s.do(0)
		time.Sleep(30 * time.Minute)
		if since := r.Backlog().NeedsAttentionSince; since.IsZero() || time.Since(since) < 20*time.Minute {
			t.Errorf("got NeedsAttentionSince %v, want an age that pages", since)
		}
	})
}

func TestDeployCanShortenAWait(t *testing.T) {
	t.Parallel()
	withLaggingService(t, func(s *laggingService) {
		time.Sleep(s.do(0).RetryAfter)
		s.do(0)
		s.recovery = s.recovery.WithMaxSearchLag(0)
		s.startReconciler()
		time.Sleep(3 * time.Minute)
		basetest.WantEqual(t, "state", s.record(0).State, store.StateRetryable)
	})
}

func TestScheduledReconcilerRunsTheSearchesThatFellDueBetweenItsRuns(t *testing.T) {
	t.Parallel()
	withLaggingService(t, func(s *laggingService) {
		const payments = 50
		s.loseResponses(payments)
		s.scheduleReconciler(30 * time.Second)
		time.Sleep(6 * time.Minute)
		s.shows.Store(true) // The next search has been due for almost five minutes when the next run begins.
		time.Sleep(5 * time.Minute)
		for n := range payments {
			basetest.WantEqual(t, "the step's id", s.record(n).Steps[0].ProviderID, "found")
		}
	})
}

func TestRepeatedSearchesDoNotDelayAScheduledFirstLookup(t *testing.T) {
	t.Parallel()
	withLaggingService(t, func(s *laggingService) {
		const payments = 200
		s.loseResponses(payments)
		s.scheduleReconciler(30 * time.Second)
		time.Sleep(6 * time.Minute)
		s.searchTime = 8 * time.Second // A run now has time for about ten searches.
		time.Sleep(10 * time.Minute)
		s.do(payments)
		time.Sleep(10 * time.Minute)
		basetest.WantEqual(t, "looked up", rules.IsHeld(new(s.record(payments))), true)
	})
}

func TestRepeatedSearchesDoNotDelayTheScheduledLookupOfAnOperatorsRetry(t *testing.T) {
	t.Parallel()
	withLaggingService(t, func(s *laggingService) {
		const payments, retries = 200, 4
		s.loseResponses(payments)
		s.scheduleReconciler(30 * time.Second)
		time.Sleep(6 * time.Minute)
		s.searchTime = 8 * time.Second
		s.down.Store(true)
		for n := range retries {
			s.connect(dedupe.Config{})
			_, err := engine.FromClient(s.client).ApplyEvent(s.t.Context(), s.record(n),
				rules.Resolve{To: store.StateRetryable, Operator: "ann", Reason: "unpaid", NewOwner: "operator"})
			basetest.Must(t, err)
			s.do(n)
		}
		time.Sleep(5 * time.Minute)
		for n := range retries {
			basetest.WantEqual(t, "looked up", rules.IsHeld(new(s.record(n))), true)
		}
	})
}

func TestRepeatedSearchesDoNotDelayAFirstLookup(t *testing.T) {
	t.Parallel()
	withLaggingService(t, func(s *laggingService) {
		const payments = 200 // One round of searches takes 17 minutes.
		s.searchTime = 20 * time.Second
		s.loseResponses(payments)
		s.startReconciler()
		time.Sleep(25 * time.Minute)
		s.do(payments)
		time.Sleep(firstLookupAfter + 2*time.Minute)
		basetest.WantEqual(t, "looked up", rules.IsHeld(new(s.record(payments))), true)
	})
}

func TestTestSettingsShortenTheDefaultWithAWarning(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		recovery     func(dedupe.Recovery) dedupe.Recovery
		wait         time.Duration
		wantWarnings int
	}{
		"default":  {func(r dedupe.Recovery) dedupe.Recovery { return r }, 12 * time.Second, 1},
		"explicit": {func(r dedupe.Recovery) dedupe.Recovery { return r.WithMaxSearchLag(time.Hour) }, time.Hour, 0},
	} {
		withLaggingService(t, func(s *laggingService) {
			s.connect(dedupe.Config{Lease: 3 * time.Second, MaxClockSkew: 2 * time.Second})
			s.recovery = c.recovery(reconcile.Lookup(time.Second, s.find))
			time.Sleep(s.do(0).RetryAfter)
			s.do(0)
			time.Sleep(time.Second)
			s.do(0)
			rec := s.record(0)
			basetest.WantEqual(t, name+": wait", rec.Reconcile.Until.Sub(rec.NextLookupAt(3*time.Second)), c.wait)
			basetest.WantEqual(t, name+": warnings", strings.Count(s.log.String(), "WithMaxSearchLag"), c.wantWarnings)
		})
	}
}

func TestInvalidSearchLagIsRefused(t *testing.T) {
	t.Parallel()
	withLaggingService(t, func(s *laggingService) {
		for want, recovery := range map[string]dedupe.Recovery{
			"applies only to reconcile.Lookup": dedupe.SameKey(time.Hour).WithMaxSearchLag(time.Hour),
			"got -1s":                          s.recovery.WithMaxSearchLag(-time.Second),
			"up to 14 days":                    s.recovery.WithMaxSearchLag(dedupe.Forever),
			"without a unit":                   s.recovery.WithMaxSearchLag(3600),
			"no lookup function":               reconcile.Lookup[reconcile.StepLookup](time.Hour).WithMaxSearchLag(0),
		} {
			_, err := dedupe.Do[string](t.Context(), s.client, laggingKey(0), []byte("null"), recovery, nil)
			if !errors.Is(err, dedupe.ErrMisconfigured) || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want an error with %q", err, want)
			}
		}
	})
}

func TestFailedRetryPagesOnlyIfNothingHasSucceededSinceTheBurst(t *testing.T) {
	t.Parallel()
	for _, recovered := range []bool{false, true} {
		withLaggingService(t, func(s *laggingService) {
			s.startReconciler()
			for n := range burstSize {
				s.do(n)
			}
			time.Sleep(time.Minute)
			if recovered {
				s.succeed()
			}
			s.down.Store(true)
			for range 70 {
				time.Sleep(time.Minute)
				for n := range burstSize {
					if s.record(n).State == store.StateRetryable {
						s.do(n)
					}
				}
			}
			basetest.WantEqual(t, "a page", strings.Contains(s.log.String(), "cause=long_burst"), !recovered)
		})
	}
}
