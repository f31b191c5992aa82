package dedupe_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

// A sweep asks for the same payment again and again.
type sweep struct {
	*dedupetest.MapStore

	t            *testing.T
	body         string
	payments     int
	beforeUpdate func() error // runs once, before the next write over an existing record
}

func (s *sweep) CompareAndSwap(
	ctx context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if _, isUpdate := expect.Revision(); isUpdate && s.beforeUpdate != nil {
		if err := s.beforeUpdate(); err != nil {
			return store.Record{}, err
		}
		s.beforeUpdate = nil
	}
	return s.MapStore.CompareAndSwap(ctx, key, expect, next)
}

func (s *sweep) after(d time.Duration) dedupe.Action {
	time.Sleep(d)
	client, err := dedupe.NewClient(s, dedupe.Config{})
	basetest.Must(s.t, err)
	reply, _ := dedupe.Do(s.t.Context(), client, dedupetest.Key, []byte(s.body), dedupe.AtMostOnce(),
		func(context.Context, *dedupe.Operation) (string, error) {
			s.payments++
			return "re_1", nil
		})
	return reply.Action
}

func withSweep(t *testing.T, test func(*testing.T, *sweep)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &sweep{MapStore: dedupetest.NewMapStore(), t: t, body: "null"}
		s.after(0)
		test(t, s)
		basetest.WantEqual(t, "payments", s.payments, 1)
	})
}

func TestRequestWithoutADateKeepsItsRecordAndCostsNothingMoreOnTheFirstDay(t *testing.T) {
	t.Parallel()
	withSweep(t, func(t *testing.T, s *sweep) {
		s.TakeCallCounts()
		s.after(23 * time.Hour)
		loads, swaps := s.TakeCallCounts()
		basetest.WantEqual(t, "calls on the first day", loads+swaps, 1)
		for range 4 {
			s.after(20 * 24 * time.Hour)
		}
	})
}

func TestDuplicateRestoresARecordThatIsDeletedBeforeItsExtension(t *testing.T) {
	t.Parallel()
	withSweep(t, func(t *testing.T, s *sweep) {
		s.beforeUpdate = func() error {
			time.Sleep(time.Minute)
			s.Put(store.Record{Key: dedupetest.Key})
			return nil
		}
		basetest.WantEqual(t, "action", s.after(rules.DefaultWindow), dedupe.ActionAck)
		s.after(20 * 24 * time.Hour)
	})
}

func TestDuplicateIsNotAcknowledgedUntilItsRecordIsExtended(t *testing.T) {
	t.Parallel()
	withSweep(t, func(t *testing.T, s *sweep) {
		s.beforeUpdate = func() error { return errors.New("throttled") }
		basetest.WantEqual(t, "action", s.after(20*24*time.Hour), dedupe.ActionRetry)
	})
}

func TestRejectedCopyWithAnotherBodyKeepsTheRecordToo(t *testing.T) {
	t.Parallel()
	withSweep(t, func(t *testing.T, s *sweep) {
		s.body = `{"run":2}`
		for range 2 {
			basetest.WantEqual(t, "action", s.after(20*24*time.Hour), dedupe.ActionDeadLetter)
		}
	})
}
