package outbox_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

func (s *shop) stage(ctx context.Context, message dedupe.Outgoing) error {
	k := dedupe.Key{Operation: "ship", ID: "parcel-1"}
	swap := func(e store.Expect, r store.Record) (store.Record, error) { return s.Swap(ctx, k, e, r) }
	return outbox.Stage(ctx, s.ledger, k, []dedupe.Outgoing{message}, swap)
}

func TestTheRelaySendsTheOperationThatWasStored(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		message := dedupe.Outgoing{To: "jobs", Operation: "mail", Key: "order-17", Body: []byte("hello")}
		s.leave(t, "parcel-1", message, dedupe.Outgoing{To: "labels"})
		var mu sync.Mutex
		var got []string
		sender := outbox.SendFunc(func(_ context.Context, d store.Dispatch) error {
			mu.Lock()
			defer mu.Unlock()
			for _, o := range d.Messages {
				got = append(got, o.To+":"+o.Operation)
			}
			return nil
		})
		var err error
		s.relay, err = outbox.NewRelay(newLedger(t, s, dedupe.AtLeastOnce(), dedupe.Config{Sender: sender}), "ship")
		if err != nil {
			t.Fatal(err)
		}
		s.run(t, time.Minute)
		slices.Sort(got) // Destinations go in parallel.
		if want := "jobs:mail labels:"; strings.Join(got, " ") != want {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestAMessageForAnotherOperationIsNoDuplicate(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	if err := s.stage(t.Context(), dedupe.Outgoing{To: "jobs", Operation: "mail"}); err != nil {
		t.Fatal(err)
	}
	err := s.stage(t.Context(), dedupe.Outgoing{To: "jobs", Operation: "refund"})
	if !errors.Is(err, dedupe.ErrKeyReuse) {
		t.Errorf("got %v, want ErrKeyReuse", err)
	}
}

func TestAnOperationsNameIsNeitherForwardedNorMalformed(t *testing.T) {
	t.Parallel()
	for _, message := range []dedupe.Outgoing{
		{To: "jobs", Attributes: map[string]string{queue.DefaultOperationAttribute: "refund"}},
		{To: "jobs", Attributes: map[string]string{"operation-name": "refund"}},
		{To: "jobs", Operation: "mail\n"},
		{To: "jobs", Operation: strings.Repeat("m", store.MaxScopeLength+1)},
	} {
		if err := newShop(t).stage(t.Context(), message); err == nil || !strings.Contains(err.Error(), "Operation") {
			t.Errorf("%+v: got %v, want an error that names the field Operation", message, err)
		}
	}
}
