package reconcile_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http/httptrace"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store/memstore"
)

// A sampledService calls Do at a bank that ignores idempotency keys. The bank loses its first response to a payment
// whose ID begins with "paid", and the first request of one that begins with "lost".
type sampledService struct {
	t        *testing.T
	client   *dedupe.Client
	recovery dedupe.Recovery
	records  *memstore.Store
	log      *lockedText // of the current process

	search       func(id string, age time.Duration) (shown bool, _ error) // for a payment that was made
	sendsNothing bool                                                     // The other payments make no request.

	mu       sync.Mutex
	paidAt   map[string][]time.Time
	others   int
	searched []string
}

func withSampledService(t *testing.T, test func(*sampledService)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &sampledService{t: t, records: memstore.New(), paidAt: map[string][]time.Time{}}
		s.search = func(string, time.Duration) (bool, error) { return false, nil }
		s.recovery = reconcile.Lookup(2*time.Minute, s.find)
		s.restart()
		test(s)
	})
}

func (s *sampledService) restart() {
	s.log = &lockedText{}
	client, err := dedupe.NewClient(s.records,
		dedupe.Config{ReconcileGroup: "api", Logger: slog.New(slog.NewTextHandler(s.log, nil))})
	basetest.Must(s.t, err)
	s.client = client
}

func (s *sampledService) find(_ context.Context, q reconcile.Query) (id string, found bool, err error) {
	s.mu.Lock()
	s.searched = append(s.searched, q.OperationKey.ID)
	paidAt := s.paidAt[q.OperationKey.ID]
	s.mu.Unlock()
	if len(paidAt) > 0 {
		found, err = s.search(q.OperationKey.ID, time.Since(paidAt[0]))
	}
	return "id", found, err
}

func (s *sampledService) do(id string) dedupe.Reply[string] {
	reply, _ := dedupe.Do(s.t.Context(), s.client, dedupe.Key{Operation: "pay", ID: id}, []byte("null"), s.recovery,
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", func(ctx context.Context, _ string) (string, error) {
				if !s.sendsNothing {
					httptrace.ContextClientTrace(ctx).GotConn(httptrace.GotConnInfo{}) // as net/http does for a request
				}
				if op.Attempt() == 1 && strings.HasPrefix(id, "lost") {
					return "", errBankDown
				}
				s.mu.Lock()
				defer s.mu.Unlock()
				s.paidAt[id] = append(s.paidAt[id], time.Now())
				if op.Attempt() == 1 && strings.HasPrefix(id, "paid") {
					return "", errBankDown
				}
				return "id", nil
			})
		})
	return reply
}

// payOthers makes a successful payment every minute.
func (s *sampledService) payOthers(n int) {
	for range n {
		s.others++
		s.do(fmt.Sprint("other-", s.others))
		time.Sleep(time.Minute)
	}
}

// retry calls Do every minute, beside other payments if the service is busy.
func (s *sampledService) retry(id string, d time.Duration, isBusy bool) {
	for range d / time.Minute {
		s.do(id)
		if isBusy {
			s.payOthers(1)
		} else {
			time.Sleep(time.Minute)
		}
	}
}

func (s *sampledService) want(id string, payments int, paged bool) {
	s.t.Helper()
	basetest.WantEqual(s.t, "payments", len(s.paidAt[id]), payments)
	basetest.WantEqual(s.t, "paged", strings.Contains(s.log.String(), "cause=search_lagging"), paged)
}

func TestBlindLookupPagesInsteadOfResendingUntilItIsRepaired(t *testing.T) {
	t.Parallel()
	withSampledService(t, func(s *sampledService) {
		s.payOthers(3)
		s.retry("paid", 4*time.Hour, false)
		s.want("paid", 1, true)
		basetest.WantEqual(t, "logged the cause", strings.Contains(s.log.String(), "misses payments that were"), true)

		s.search = func(string, time.Duration) (bool, error) { return true, nil }
		s.retry("paid", 2*time.Hour, false)
		basetest.WantEqual(t, "action", s.do("paid").Action, dedupe.ActionAck)
		s.want("paid", 1, true)
	})
}

func TestBlindLookupIsCaughtWithoutAWaitAndDespiteFailedSearches(t *testing.T) {
	t.Parallel()
	for _, lag := range []time.Duration{0, time.Hour} {
		withSampledService(t, func(s *sampledService) {
			s.recovery = s.recovery.WithMaxSearchLag(lag)
			s.search = func(id string, _ time.Duration) (bool, error) {
				return false, map[bool]error{true: errBankDown}[id == "other-1" || id == "other-2"]
			}
			s.payOthers(40)
			s.retry("paid", 2*time.Hour, true)
			s.want("paid", 1, true)
		})
	}
}

func TestLostRequestIsResentOnTimeUnlessTheLookupIsShownToBeBlind(t *testing.T) {
	t.Parallel()
	type searchFunc = func(id string, age time.Duration) (bool, error)
	for name, c := range map[string]struct {
		before       int
		isBusy       bool
		sendsNothing bool
		search       searchFunc
	}{
		"only two payments were made, and both were reversed": {before: 2},
		"no other payment sent a request":                     {before: 30, sendsNothing: true},
		"all payments but one were reversed": {before: 3, search: func(id string, _ time.Duration) (bool, error) {
			return id == "other-3", nil
		}},
		"the first three payments were reversed": {before: 10, search: func(id string, _ time.Duration) (bool, error) {
			return id > "other-3" || id == "other-10", nil
		}},
		"the search lags as long as it may": {
			isBusy: true, before: 600,
			search: func(_ string, age time.Duration) (bool, error) { return age >= 62*time.Minute, nil },
		},
		"the search fails slowly for other payments": {before: 120, search: func(string, time.Duration) (bool, error) {
			time.Sleep(10 * time.Second)
			return false, errors.New("too busy")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withSampledService(t, func(s *sampledService) {
				if s.sendsNothing = c.sendsNothing; c.search != nil {
					s.search = c.search
				}
				s.payOthers(c.before)
				s.retry("lost", 65*time.Minute, c.isBusy)
				s.want("lost", 1, false)
			})
		})
	}
}

func TestRecoveryOfOneCallIsNotTestedOnAnothersPayments(t *testing.T) {
	t.Parallel()
	withSampledService(t, func(s *sampledService) {
		s.payOthers(5)
		s.recovery = reconcile.Lookup(2*time.Minute, s.find) // It may search only one customer's account.
		s.retry("lost", 65*time.Minute, false)
		s.want("lost", 1, false)
	})
}

func TestSamplesCoverALongStatedLag(t *testing.T) {
	t.Parallel()
	withSampledService(t, func(s *sampledService) {
		s.recovery = s.recovery.WithMaxSearchLag(5 * time.Hour)
		s.search = func(_ string, age time.Duration) (bool, error) { return age >= 5*time.Hour, nil }
		s.retry("lost", 5*time.Hour+5*time.Minute, true)
		s.want("lost", 1, false)
	})
}

func TestWaitsThatEndTogetherShareOneSearchForASample(t *testing.T) {
	t.Parallel()
	withSampledService(t, func(s *sampledService) {
		s.search = func(string, time.Duration) (bool, error) { return true, nil }
		s.payOthers(3)
		for range 2 {
			for _, id := range []string{"lost-1", "lost-2", "lost-3"} {
				s.do(id)
				s.do("after " + id) // Two unknown outcomes in a row would cause a search before sending.
			}
			time.Sleep(65 * time.Minute)
		}
		s.want("lost-3", 1, false)
		basetest.WantEqual(t, "searches", strings.Join(s.searched, " "), "other-1 lost-1 lost-2 lost-3")
	})
}

func TestVoidIsNeverCalledForASample(t *testing.T) {
	t.Parallel()
	withSampledService(t, func(s *sampledService) {
		s.recovery = reconcile.Void(2*time.Minute, s.find)
		s.payOthers(5)
		s.retry("lost", 65*time.Minute, false)
		s.want("lost", 1, false)
		basetest.WantEqual(t, "voided another", strings.Contains(fmt.Sprint(s.searched), "other"), false)
	})
}

func TestSamplesLeaveARateLimitedSearchToThePayment(t *testing.T) {
	t.Parallel()
	withSampledService(t, func(s *sampledService) {
		var nextAllowed time.Time
		s.recovery = reconcile.Lookup(2*time.Minute, func(_ context.Context, q reconcile.Query) (string, bool, error) {
			if time.Now().Before(nextAllowed) {
				return "", false, errBankDown
			}
			nextAllowed = time.Now().Add(time.Second)
			return "id", q.OperationKey.ID > "other-1", nil // The oldest sample was reversed.
		})
		s.payOthers(5)
		s.retry("lost", 61*time.Minute, false)
		nextAllowed = time.Now().Add(20 * time.Minute) // The time between lookups grows meanwhile.
		s.retry("lost", 3*time.Hour, false)
		s.want("lost", 1, false)
	})
}

// A process that has just started has only young samples, which a lagging search need not show yet.
func TestYoungSamplesThatAreMissingHoldAPaymentAndPageOnlyIfTheyStayMissing(t *testing.T) {
	t.Parallel()
	for lag, isPaged := range map[time.Duration]bool{8 * time.Minute: false, 40 * time.Minute: true} {
		withSampledService(t, func(s *sampledService) {
			s.search = func(_ string, age time.Duration) (bool, error) { return age >= lag, nil }
			s.retry("lost", 57*time.Minute, false)
			s.retry("lost", lag-time.Minute, true)
			basetest.WantEqual(t, "payments before the samples show", len(s.paidAt["lost"]), 0)
			s.retry("lost", 13*time.Minute, true)
			s.want("lost", 1, isPaged)
		})
	}
}

func TestSampleThatWasFoundEarlierDoesNotVouchForALookupThatHasTurnedBlind(t *testing.T) {
	t.Parallel()
	withSampledService(t, func(s *sampledService) {
		s.search = func(string, time.Duration) (bool, error) { return true, nil }
		s.payOthers(5)
		s.retry("lost", 65*time.Minute, false)
		s.search = func(string, time.Duration) (bool, error) { return false, nil }
		s.retry("paid", 3*time.Hour, false)
		s.want("paid", 1, true)
	})
}

// diagnose runs the service until it has refused to resend the payment id, and then restarts it.
func (s *sampledService) diagnose(id string) {
	s.t.Helper()
	s.payOthers(3)
	s.retry(id, 70*time.Minute, false)
	basetest.WantEqual(s.t, "paged", strings.Contains(s.log.String(), "cause=search_lagging"), true)
	s.restart()
}

func (s *sampledService) wantStatus(id string, isBlind bool) {
	s.t.Helper()
	status, err := dedupe.StatusOf[string](s.t.Context(), s.client, dedupe.Key{Operation: "pay", ID: id})
	basetest.Must(s.t, err)
	if status.NeedsOperator != isBlind || status.NextAttemptAt.IsZero() != isBlind ||
		strings.Contains(status.Reason, "misses payments") != isBlind {
		s.t.Errorf("%s: got %+v, want a blind lookup: %t", id, status, isBlind)
	}
}

func TestNewProcessPagesInsteadOfResendingWhatABlindLookupHasHeld(t *testing.T) {
	t.Parallel()
	withSampledService(t, func(s *sampledService) {
		s.diagnose("paid")
		s.retry("paid", 4*time.Hour, false)
		s.want("paid", 1, true)
		s.wantStatus("paid", true)
	})
}

func TestRepairThatFindsOnlyNewPaymentsResendsNoEarlierOne(t *testing.T) {
	t.Parallel()
	withSampledService(t, func(s *sampledService) {
		s.diagnose("paid")
		repairedAt := time.Now()
		s.search = func(_ string, age time.Duration) (bool, error) { return age <= time.Since(repairedAt), nil }
		s.retry("paid", 3*time.Hour, true)
		s.want("paid", 1, true)

		s.retry("lost", 65*time.Minute, true) // The mark must not outlive its own outcome.
		basetest.WantEqual(t, "payments of a later lost request", len(s.paidAt["lost"]), 1)
	})
}

func TestNewProcessResendsOnceTheSearchShowsAMissedPayment(t *testing.T) {
	t.Parallel()
	withSampledService(t, func(s *sampledService) {
		s.diagnose("lost")
		s.retry("lost", 5*time.Hour, false)
		s.search = func(id string, _ time.Duration) (bool, error) { return id == "other-2", nil } // Two were reversed.
		s.retry("lost", 70*time.Minute, false)
		s.want("lost", 1, true)
	})
}

func TestOutcomeIsMarkedDuringItsWaitOnceTheLookupIsKnownToBeBlind(t *testing.T) {
	t.Parallel()
	withSampledService(t, func(s *sampledService) {
		s.payOthers(3)
		s.retry("paid-1", 70*time.Minute, false)
		s.retry("lost", 5*time.Minute, false)
		s.wantStatus("lost", true)
		s.restart()
		s.retry("lost", 10*time.Minute, false)
		basetest.WantEqual(t, "promised a resend", strings.Contains(s.log.String(), "resend_at"), false)
		s.wantStatus("lost", true)

		s.search = func(string, time.Duration) (bool, error) { return true, nil }
		s.retry("lost", 10*time.Minute, false)
		s.wantStatus("lost", false)
	})
}

func TestOutcomeIsMarkedWhenMissingYoungSamplesPage(t *testing.T) {
	t.Parallel()
	withSampledService(t, func(s *sampledService) {
		s.retry("paid", 30*time.Minute, false)
		s.payOthers(3)
		s.retry("paid", 35*time.Minute, false)
		s.restart()
		s.retry("paid", 2*time.Hour, false)
		s.want("paid", 1, true)
	})
}

func TestVoidIsNeverCalledForTheMissedPayment(t *testing.T) {
	t.Parallel()
	withSampledService(t, func(s *sampledService) {
		s.diagnose("paid")
		s.recovery, s.searched = reconcile.Void(2*time.Minute, s.find), nil
		s.retry("paid", 2*time.Hour, false)
		basetest.WantEqual(t, "payments", len(s.paidAt["paid"]), 1)
		basetest.WantEqual(t, "voided another", strings.Contains(fmt.Sprint(s.searched), "other"), false)
	})
}
