package consumer_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store"
)

// failRefunds makes every refund fail with err and every email succeed.
func (s *routeEnv) failRefunds(err error) {
	s.onRun = func(_ context.Context, operation string) error {
		if operation == "refund" {
			return err
		}
		return nil
	}
}

func TestHealthyRouteDoesNotMaskFailingRoute(t *testing.T) {
	for err, outage := range map[error]bool{dedupe.Unavailable(errPlain): true, errPlain: false} {
		withRouteEnv(t, func(t *testing.T, s *routeEnv) {
			began := time.Now()
			s.failRefunds(err)
			s.enqueue("refund", "k")
			w := s.start(s.cfg)
			defer w.Stop()
			for i := range 10 {
				s.enqueue("mail", fmt.Sprint(i))
				elapse(time.Minute)
			}
			h := w.Health()
			refund, mail := h.Operations["refund"], h.Operations["mail"]
			if refund.FailingSince.Sub(began).Abs() > time.Second || errors.Is(refund.ProviderErr, errPlain) != outage {
				t.Errorf("%v: got %+v, want refunds to fail from the start", err, refund)
			}
			if !mail.FailingSince.IsZero() || mail.ProviderErr != nil || mail.InFlight > 0 || len(h.Operations) != 2 {
				t.Errorf("%v: got %+v, want a healthy mail route and no third operation", err, h.Operations)
			}
			if !h.FailingSince.Equal(refund.FailingSince) || (h.ProviderErr != nil) != outage ||
				h.InFlight != refund.InFlight {
				t.Errorf("%v: got overall stats %+v, want them to reflect the failing refund route", err, h.Stats)
			}
		})
	}
}

func TestRouteOutagesAreTrackedAndLoggedSeparately(t *testing.T) {
	withRouteEnv(t, func(t *testing.T, s *routeEnv) {
		var log strings.Builder
		s.cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		mailsAreBack := time.Now().Add(time.Minute)
		s.onRun = func(_ context.Context, operation string) error {
			if operation == "mail" && time.Now().After(mailsAreBack) {
				return nil
			}
			return dedupe.Unavailable(errPlain)
		}
		s.enqueue("refund", "k")
		s.enqueue("mail", "k")
		w := s.start(s.cfg)
		elapse(2 * time.Minute)
		if all := w.Health().Operations; all["refund"].ProviderErr == nil || all["mail"].ProviderErr != nil {
			t.Errorf("got %+v, want only the refund provider down", all)
		}
		w.Stop()
		for _, want := range [][2]string{
			{"provider is unavailable", "route=refund"},
			{"provider is unavailable", "route=mail"},
			{"no longer waiting", "route=mail"},
		} {
			if !slices.ContainsFunc(strings.Split(log.String(), "\n"), func(line string) bool {
				return strings.Contains(line, want[0]) && strings.Contains(line, want[1])
			}) {
				t.Errorf("no log line contains %q", want)
			}
		}
	})
}

// rejectingStore fails every write for which rejects returns true.
type rejectingStore struct {
	store.Store

	rejects func(next store.Record) bool
}

func (s rejectingStore) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if s.rejects(next) {
		return store.Record{}, workertest.ErrInjected
	}
	return s.Store.CompareAndSwap(ctx, key, expect, next)
}

func TestStoreOutageDoesNotReviveOldFailureOnOtherRoute(t *testing.T) {
	withRouteEnv(t, func(t *testing.T, s *routeEnv) {
		var down atomic.Bool
		s.cfg.Store = rejectingStore{s.cfg.Store, func(store.Record) bool { return down.Load() }}
		s.failRefunds(dedupe.Permanent(errPlain))
		s.enqueue("refund", "k")
		w := s.start(s.cfg)
		defer w.Stop()
		elapse(time.Hour)
		down.Store(true)
		s.enqueue("mail", "k")
		elapse(time.Minute)
		if all := w.Health().Operations; !all["refund"].FailingSince.IsZero() || all["mail"].FailingSince.IsZero() {
			t.Errorf("got %+v, want only the mail route to be failing", all)
		}
	})
}

func TestRouteIsFailingWhenUnwrittenOutcomesFillItsSlots(t *testing.T) {
	withRouteEnv(t, func(t *testing.T, s *routeEnv) {
		s.cfg.Routes[refundRoute].Workers = 1
		s.cfg.Store = rejectingStore{s.cfg.Store, func(next store.Record) bool {
			return next.State == store.StateCompleted
		}}
		s.enqueue("refund", "k")
		w := s.start(s.cfg)
		defer w.Stop()
		elapse(time.Minute)
		h := w.Health()
		refund, mail := h.Operations["refund"], h.Operations["mail"]
		if refund.UnwrittenOutcomes != 1 || refund.UnwrittenErr == nil || refund.FailingSince.IsZero() {
			t.Errorf("got %+v, want a failing route with an unwritten outcome", refund)
		}
		if mail.UnwrittenOutcomes != 0 || !mail.FailingSince.IsZero() || h.UnwrittenOutcomes != 1 ||
			h.FailingSince.IsZero() {
			t.Errorf("got %+v for mail and %+v overall, want the failure only in the overall stats", mail, h.Stats)
		}
	})
}

func TestBacklogAndBlockedGroupsAreReportedPerOperation(t *testing.T) {
	withRouteEnv(t, func(t *testing.T, s *routeEnv) {
		s.cfg.Routes[refundRoute].Recovery = reconcile.Lookup(time.Second, workertest.FixedLookup(false, errPlain))
		s.failRefunds(errPlain)
		for i, kind := range []string{"refund", "typo"} {
			s.enqueue(kind, "k")
			s.Queue.Entries[i].Message.Group = kind
		}
		w := s.start(s.cfg)
		defer w.Stop()
		elapse(10 * time.Minute)
		h := w.Health()
		refund, mail, unrouted := h.Operations["refund"], h.Operations["mail"], h.Operations[""]
		if refund.Backlog.Unknown != 1 || !refund.ReconcilerRunning || h.Backlog.Unknown != 1 {
			t.Errorf("got %+v for refunds and %+v overall, want one unknown refund", refund, h.Backlog)
		}
		if !mail.ReconcilerRunning || !mail.Backlog.Fresh() || mail.Backlog.NeedsAttention != 0 {
			t.Errorf("got %+v, want a fresh, empty backlog for the mail route", mail)
		}
		got := []int{refund.BlockedGroups, mail.BlockedGroups, unrouted.BlockedGroups, h.BlockedGroups}
		if want := []int{1, 0, 1, 2}; !slices.Equal(got, want) {
			t.Errorf("got blocked groups %v, want %v", got, want)
		}
	})
}
