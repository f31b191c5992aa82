package outbox_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// A relayFixture combines a store, a relay and a fake broker. The broker takes one second per call and records when it
// accepts each message body.
type relayFixture struct {
	store.Store

	client *dedupe.Client
	relay  *outbox.Relay

	mu       sync.Mutex
	rejected string // message body that the broker rejects
	readOnly bool
	got      map[string][]time.Time
}

func newRelayFixture(t *testing.T) *relayFixture {
	t.Helper()
	s := &relayFixture{Store: memstore.New(), got: map[string][]time.Time{}}
	s.client = newClient(t, s, dedupe.AtLeastOnce(), dedupe.Config{Sender: outbox.SendFunc(s.send)})
	var err error
	s.relay, err = outbox.NewRelay(s.client, "ship")
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func (s *relayFixture) CompareAndSwap(
	ctx context.Context, k dedupe.Key, e store.Precondition, next store.Record,
) (store.Record, error) {
	if s.readOnly {
		return store.Record{}, errStore
	}
	return s.Store.CompareAndSwap(ctx, k, e, next)
}

// send skips the rest of a message group once one of its messages is rejected, as real senders do.
func (s *relayFixture) send(_ context.Context, batch store.OutboxBatch) (err error) {
	time.Sleep(time.Second)
	s.mu.Lock()
	defer s.mu.Unlock()
	var stopped []string
	for _, m := range batch.Messages {
		if string(m.Body) == s.rejected {
			err, stopped = errors.New("rejected"), append(stopped, m.Group)
		} else if m.Group == "" || !slices.Contains(stopped, m.Group) {
			s.got[string(m.Body)] = append(s.got[string(m.Body)], time.Now())
		}
	}
	return err
}

// addUnsent stores messages but does not send them, as if the producer had crashed.
func (s *relayFixture) addUnsent(t *testing.T, id string, messages ...dedupe.OutboxMessage) {
	t.Helper()
	for i := range messages {
		messages[i].Key = cmp.Or(messages[i].Key, fmt.Sprint(id, ":", i))
	}
	k := dedupe.Key{Operation: "ship", ID: id}
	swap := func(e store.Precondition, r store.Record) (store.Record, error) {
		return s.CompareAndSwap(t.Context(), k, e, r)
	}
	if err := outbox.Stage(t.Context(), s.client, k, messages, swap); err != nil {
		t.Fatal(err)
	}
}

func (s *relayFixture) run(t *testing.T, d time.Duration) {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	s.relay.Run(ctx)
}

func (s *relayFixture) wantCopies(t *testing.T, want string) {
	t.Helper()
	got := map[string]int{}
	for body, times := range s.got {
		got[body] = len(times)
	}
	if fmt.Sprint(got) != want {
		t.Errorf("got delivery counts %v, want %s", got, want)
	}
}

func TestBrokenDestinationCausesNoDuplicatesElsewhere(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newRelayFixture(t)
		s.rejected = "shipped"
		s.addUnsent(t, "parcel-3", dedupe.OutboxMessage{To: "labels", Body: []byte("label")},
			dedupe.OutboxMessage{To: "tracking", Group: "g", Body: []byte("packed")},
			dedupe.OutboxMessage{To: "tracking", Group: "g", Body: []byte("shipped")},
			dedupe.OutboxMessage{To: "tracking", Group: "g", Body: []byte("delivered")},
			dedupe.OutboxMessage{To: "tracking", Body: []byte("weighed")})
		s.run(t, time.Hour)
		s.wantCopies(t, "map[label:1 packed:1 weighed:1]")
		s.rejected = ""
		s.run(t, time.Minute)
		s.wantCopies(t, "map[delivered:1 label:1 packed:1 shipped:1 weighed:1]")
	})
}

// The caller of Do may never retry, whereas a message is redelivered until its outbox messages have been sent.
func TestRelaySendsWhatDoLeftUnsentUnlessAMessageIsRedelivered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newRelayFixture(t)
		for id, opts := range map[string][]dedupe.Option{"request": nil, "message": {dedupe.MessageID("m-1")}} {
			s.rejected = id
			ship := func(ctx context.Context, op *dedupe.Operation) (any, error) {
				return nil, outbox.Send(ctx, op, dedupe.OutboxMessage{To: "labels", Body: []byte(id)})
			}
			k := dedupe.Key{Operation: "ship", ID: id}
			if _, err := dedupetest.Do(t.Context(), s.client, k, []byte(`{}`), ship, opts...); err == nil {
				t.Fatalf("%s: got no error, want the send to fail", id)
			}
		}
		s.rejected = ""
		s.run(t, time.Hour)
		s.wantCopies(t, "map[request:1]")
	})
}

func TestReadOnlyStoreDoesNotFloodADestination(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newRelayFixture(t)
		s.addUnsent(t, "parcel-3", dedupe.OutboxMessage{To: "labels", Body: []byte("label")})
		s.readOnly = true
		s.run(t, time.Hour)
		s.wantCopies(t, "map[label:1]")
	})
}

func TestRelaySendsTheOldestFirst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newRelayFixture(t)
		s.rejected = "0" // A message keeps its place in line after a failed send.
		for n := range 40 {
			s.addUnsent(t, strconv.Itoa(n), dedupe.OutboxMessage{To: "tracking", Body: []byte(strconv.Itoa(n))})
			time.Sleep(time.Minute)
			if n == 0 && s.relay.RunOnce(t.Context()) == nil {
				t.Fatal("the first RunOnce returned nil, want the broker's error")
			}
		}
		s.rejected = ""
		if err := s.relay.RunOnce(t.Context()); err != nil {
			t.Fatal(err)
		}
		for n := 1; n < 40; n++ {
			if s.got[strconv.Itoa(n)][0].Before(s.got[strconv.Itoa(n-1)][0]) {
				t.Fatalf("message %d came before message %d", n, n-1)
			}
		}
	})
}

// A multiRelayFixture provides a store and a fake broker that several relays can share. The broker takes about 30 ms
// per message, and the name of the destination determines whether and how a send fails.
type multiRelayFixture struct {
	records *memstore.Store
	client  *dedupe.Client

	mu  sync.Mutex
	got []string // the bodies that the broker has accepted
}

func newMultiRelayFixture(t *testing.T) *multiRelayFixture {
	t.Helper()
	d := &multiRelayFixture{records: memstore.New()}
	d.client = newClient(t, d.records, dedupe.AtLeastOnce(), dedupe.Config{Sender: outbox.SendFunc(d.send)})
	return d
}

func (d *multiRelayFixture) send(ctx context.Context, dispatch store.OutboxBatch) (err error) {
	for _, m := range dispatch.Messages {
		time.Sleep(time.Duration(30+m.ID[0]%5) * time.Millisecond)
		switch {
		case m.To == "frozen", m.Group == "frozen":
			<-ctx.Done()
			return ctx.Err()
		case m.To == "sluggish":
			time.Sleep(10 * time.Second)
			return errors.New("no connection")
		case m.To == "deleted":
			err = errors.New("no such queue")
		default:
			d.mu.Lock()
			d.got = append(d.got, string(m.Body))
			d.mu.Unlock()
		}
	}
	return err
}

func (d *multiRelayFixture) sent() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Clone(d.got)
}

func invoice(n int) dedupe.Key { return dedupe.Key{Operation: "invoice", ID: strconv.Itoa(n)} }

// addUnsent stores messages with the body n but does not send them, as if the producer had crashed.
func (d *multiRelayFixture) addUnsent(t *testing.T, n int, messages ...dedupe.OutboxMessage) {
	t.Helper()
	for i := range messages {
		messages[i].Operation = "bill"
		messages[i].Key = invoice(n).ID
		messages[i].Body = fmt.Append(nil, n)
	}
	swap := func(e store.Precondition, next store.Record) (store.Record, error) {
		return d.records.CompareAndSwap(t.Context(), invoice(n), e, next)
	}
	if err := outbox.Stage(t.Context(), d.client, invoice(n), messages, swap); err != nil {
		t.Fatal(err)
	}
	time.Sleep(time.Millisecond)
}

func (d *multiRelayFixture) newRelay(t *testing.T) *outbox.Relay {
	t.Helper()
	relay, err := outbox.NewRelay(d.client, "invoice")
	if err != nil {
		t.Fatal(err)
	}
	return relay
}

// startRelay runs a relay until the test ends.
func (d *multiRelayFixture) startRelay(t *testing.T) {
	t.Helper()
	var running sync.WaitGroup
	relay := d.newRelay(t)
	running.Go(func() { relay.Run(t.Context()) })
	t.Cleanup(running.Wait)
}

// wantFirstWithin checks that the broker accepts its first message within limit.
func (d *multiRelayFixture) wantFirstWithin(t *testing.T, limit time.Duration) {
	t.Helper()
	start := time.Now()
	for len(d.sent()) == 0 && time.Since(start) < time.Hour {
		time.Sleep(time.Second)
	}
	t.Logf("the healthy message waited %v", time.Since(start))
	if time.Since(start) > limit {
		t.Errorf("got a wait of %v, want at most %v", time.Since(start), limit)
	}
}

// All relays start at the same moment, which is the worst case for duplicate sends.
func TestRelaysShareABacklog(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const backlog, relays = 3000, 12
		d := newMultiRelayFixture(t)
		for n := range backlog {
			d.addUnsent(t, n, dedupe.OutboxMessage{To: "billing"})
		}
		time.Sleep(15 * time.Second)
		for range relays {
			d.startRelay(t)
		}
		time.Sleep(time.Minute)
		sent := d.sent()
		t.Logf("the relays made %d sends", len(sent))
		if len(sent) > backlog*3/2 {
			t.Errorf("got %d sends of %d messages, want at most 1.5 per message", len(sent), backlog)
		}
		slices.Sort(sent)
		if got := len(slices.Compact(sent)); got != backlog {
			t.Errorf("got %d distinct messages, want %d", got, backlog)
		}
	})
}

// Each pass uses a new relay, to simulate a scheduled job that starts a new process every time.
func TestScheduledRelayDoesNotResendAcceptedMessages(t *testing.T) {
	t.Parallel()
	for _, broken := range []string{"deleted", "frozen"} {
		synctest.Test(t, func(t *testing.T) {
			d := newMultiRelayFixture(t)
			d.addUnsent(t, 1, dedupe.OutboxMessage{To: "billing"}, dedupe.OutboxMessage{To: broken})
			for range 2 * 24 * 12 {
				time.Sleep(5 * time.Minute)
				if d.newRelay(t).RunOnce(t.Context()) == nil {
					t.Fatalf("%s: RunOnce returned nil, want the send error", broken)
				}
			}
			if got := len(d.sent()); got != 1 {
				t.Errorf("%s: got %d copies at the healthy destination, want 1", broken, got)
			}
		})
	}
}

// This test calls SendOutbox the same way that duplicate deliveries and reconcilers do.
func TestReplaysDoNotResendAcceptedMessages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newMultiRelayFixture(t)
		d.addUnsent(t, 1, dedupe.OutboxMessage{To: "billing"}, dedupe.OutboxMessage{To: "deleted"})
		for range 20 {
			rec, err := d.records.Load(t.Context(), invoice(1))
			if err != nil {
				t.Fatal(err)
			}
			if _, err := dedupetest.EngineOf(d.client).SendOutbox(t.Context(), rec, true); err == nil {
				t.Fatal("SendOutbox returned nil, want the broker's error")
			}
		}
		if err := outbox.Flush(t.Context(), d.client, invoice(1)); err == nil || len(d.sent()) != 1 {
			t.Errorf("got %v and %d copies at the healthy destination, want an error and 1 copy", err, len(d.sent()))
		}
	})
}

// A caller may forward a message that it read from a record, in which case Accepted may already be set.
func TestNewMessageNeverCountsAsAccepted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newMultiRelayFixture(t)
		d.addUnsent(t, 1, dedupe.OutboxMessage{To: "billing", Accepted: true})
		if err := outbox.Flush(t.Context(), d.client, invoice(1)); err != nil || len(d.sent()) != 1 {
			t.Errorf("got %v and %d copies, want nil and 1", err, len(d.sent()))
		}
	})
}

func TestHungDestinationDoesNotDelayOthers(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for _, broken := range []string{"frozen", "sluggish"} {
		synctest.Test(t, func(t *testing.T) {
			d := newMultiRelayFixture(t)
			d.startRelay(t)
			for n := range 900 {
				d.addUnsent(t, n, dedupe.OutboxMessage{To: broken})
				time.Sleep(time.Second)
			}
			d.addUnsent(t, 999, dedupe.OutboxMessage{To: "billing"})
			d.wantFirstWithin(t, 3*time.Minute)
		})
	}
}

// On Kafka, sends to one partition can hang while the rest of the topic is healthy.
func TestHungMessagesDoNotBlockRestOfDestination(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		d := newMultiRelayFixture(t)
		for n := range 40 {
			d.addUnsent(t, n, dedupe.OutboxMessage{To: "billing", Group: "frozen"})
		}
		d.addUnsent(t, 999, dedupe.OutboxMessage{To: "billing"})
		d.startRelay(t)
		d.wantFirstWithin(t, 10*time.Minute)
	})
}

func TestOnlyRunLeavesANewMessageToItsProducer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newRelayFixture(t)
		s.addUnsent(t, "parcel-1", dedupe.OutboxMessage{To: "labels", Body: []byte("label")})
		s.run(t, 2*time.Second)
		s.wantCopies(t, "map[]")
		if err := s.relay.RunOnce(t.Context()); err != nil {
			t.Error(err)
		}
		s.wantCopies(t, "map[label:1]")
	})
}

func TestRelayNeedsAClientFromNewClient(t *testing.T) {
	t.Parallel()
	for _, client := range []*dedupe.Client{nil, {}} {
		if _, err := outbox.NewRelay(client, "ship"); err == nil || !strings.Contains(err.Error(), "dedupe.NewClient") {
			t.Errorf("got %v, want an error that mentions dedupe.NewClient", err)
		}
	}
}

func TestRelayLogsTheRawKeyOnlyWithLogRawKeys(t *testing.T) {
	t.Parallel()
	for _, raw := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			s := newRelayFixture(t)
			s.rejected = "label"
			s.addUnsent(t, "parcel-3", dedupe.OutboxMessage{To: "labels", Body: []byte("label")})
			var log strings.Builder
			var err error
			s.relay, err = outbox.NewRelay(newClient(t, s, dedupe.AtLeastOnce(), dedupe.Config{
				Sender: outbox.SendFunc(s.send), Logger: slog.New(slog.NewTextHandler(&log, nil)), LogRawKeys: raw,
			}), "ship")
			if err != nil {
				t.Fatal(err)
			}
			s.run(t, time.Minute)
			got := log.String()
			if !strings.Contains(got, "operation=ship key_hash=") || strings.Contains(got, "parcel-3") != raw {
				t.Errorf("unexpected log with LogRawKeys=%v:\n%s", raw, got)
			}
		})
	}
}
