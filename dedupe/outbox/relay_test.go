package outbox_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

// A shop has a relay and a broker. The broker takes a second for each call, and notes when it accepts each body.
type shop struct {
	store.Store
	store.Lister

	ledger *dedupe.Ledger
	relay  *outbox.Relay

	mu       sync.Mutex
	refused  string // a body
	readOnly bool
	got      map[string][]time.Time
}

func newShop(t *testing.T) *shop {
	t.Helper()
	store := memory.New()
	s := &shop{Store: store, Lister: store, got: map[string][]time.Time{}}
	s.ledger = newLedger(t, s, dedupe.AtLeastOnce(), dedupe.Config{Sender: outbox.SendFunc(s.send)})
	var err error
	if s.relay, err = outbox.NewRelay(s.ledger, "ship"); err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *shop) Swap(ctx context.Context, k dedupe.Key, e store.Expect, next store.Record) (store.Record, error) {
	if s.readOnly {
		return store.Record{}, errStore
	}
	return s.Store.Swap(ctx, k, e, next)
}

// send stops a group at its first refused message, as real senders do.
func (s *shop) send(_ context.Context, d store.Dispatch) (err error) {
	time.Sleep(time.Second)
	s.mu.Lock()
	defer s.mu.Unlock()
	var stopped []string
	for _, m := range d.Messages {
		if string(m.Body) == s.refused {
			err, stopped = errors.New("refused"), append(stopped, m.Group)
		} else if m.Group == "" || !slices.Contains(stopped, m.Group) {
			s.got[string(m.Body)] = append(s.got[string(m.Body)], time.Now())
		}
	}
	return err
}

// leave stores messages as a producer does that then dies.
func (s *shop) leave(t *testing.T, id string, messages ...dedupe.Outgoing) {
	t.Helper()
	k := dedupe.Key{Operation: "ship", ID: id}
	swap := func(e store.Expect, r store.Record) (store.Record, error) { return s.Swap(t.Context(), k, e, r) }
	if err := outbox.Stage(t.Context(), s.ledger, k, messages, swap); err != nil {
		t.Fatal(err)
	}
}

func (s *shop) run(t *testing.T, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	s.relay.Run(ctx)
}

func (s *shop) wantCopies(t *testing.T, want string) {
	t.Helper()
	got := map[string]int{}
	for body, times := range s.got {
		got[body] = len(times)
	}
	if fmt.Sprint(got) != want {
		t.Errorf("got the copies %v, want %s", got, want)
	}
}

func TestBrokenDestinationDoesNotFloodAnother(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		s.refused = "shipped"
		s.leave(t, "parcel-3", dedupe.Outgoing{To: "labels", Body: []byte("label")},
			dedupe.Outgoing{To: "tracking", Group: "g", Body: []byte("packed")},
			dedupe.Outgoing{To: "tracking", Group: "g", Body: []byte("shipped")},
			dedupe.Outgoing{To: "tracking", Group: "g", Body: []byte("delivered")},
			dedupe.Outgoing{To: "tracking", Body: []byte("weighed")})
		s.run(t, time.Hour)
		s.wantCopies(t, "map[label:1 packed:1 weighed:1]")
		s.refused = ""
		s.run(t, time.Minute)
		s.wantCopies(t, "map[delivered:1 label:1 packed:1 shipped:1 weighed:1]")
	})
}

func TestReadOnlyStoreDoesNotFloodADestination(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		s.leave(t, "parcel-3", dedupe.Outgoing{To: "labels", Body: []byte("label")})
		s.readOnly = true
		s.run(t, time.Hour)
		s.wantCopies(t, "map[label:1]")
	})
}

func TestRelaySendsTheOldestFirst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newShop(t)
		s.refused = "0" // A failed try does not cost a message its place.
		for n := range 40 {
			s.leave(t, strconv.Itoa(n), dedupe.Outgoing{To: "tracking", Body: []byte(strconv.Itoa(n))})
			time.Sleep(time.Minute)
			if n == 0 && s.relay.Pass(t.Context()) == nil {
				t.Fatal("got nil from the first pass, want the refusal")
			}
		}
		s.refused = ""
		if err := s.relay.Pass(t.Context()); err != nil {
			t.Fatal(err)
		}
		for n := 1; n < 40; n++ {
			if s.got[strconv.Itoa(n)][0].Before(s.got[strconv.Itoa(n-1)][0]) {
				t.Fatalf("message %d came before message %d", n, n-1)
			}
		}
	})
}
