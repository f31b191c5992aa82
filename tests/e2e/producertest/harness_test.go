package producertest_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

var (
	key    = dedupe.Key{Tenant: "acme", Operation: "request-payout", ID: "4711"}
	payout = dedupe.OutboxMessage{To: "payouts", Key: "payout-4711", Body: []byte(`{"amount":100}`)}
)

// A database holds a record store and an application table.
type database struct {
	store store.Store
	// produce writes an application row and the message in one transaction, then sends the message in the documented
	// way. If commit is false, the transaction fails.
	produce func(client *dedupe.Client, key dedupe.Key, o dedupe.OutboxMessage, commit bool) error
	rows    func() int
}

// A broker is a fake message broker that records the messages it accepts.
type broker struct {
	mu      sync.Mutex
	got     []dedupe.OutboxMessage
	rejects string // sends to this destination fail
}

func (b *broker) send(_ context.Context, batch store.OutboxBatch) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if batch.Messages[0].To == b.rejects {
		return fmt.Errorf("rejected: %s", batch.Messages[0].Body)
	}
	b.got = append(b.got, batch.Messages...)
	return nil
}

func (db database) client(t *testing.T, send outbox.SendFunc) *dedupe.Client {
	t.Helper()
	return dedupetest.NewClient(t, db.store, dedupe.AtLeastOnce(), dedupe.Config{Sender: send})
}

func (db database) want(t *testing.T, b *broker, rows, messages int) {
	t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	if got := db.rows(); got != rows || len(b.got) != messages {
		t.Fatalf("got %d rows and %d messages, want %d and %d", got, len(b.got), rows, messages)
	}
}

func newRelay(t *testing.T, client *dedupe.Client, every time.Duration) *outbox.Relay {
	t.Helper()
	tuned := dedupetest.WithRelayInterval(client, every)
	r, err := outbox.NewRelay(tuned, key.Operation)
	wantErr(t, err, nil)
	return r
}

func wantErr(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got error %v, want %v", got, want)
	}
}

// producesOnce is the scenario that every database must pass.
func producesOnce(t *testing.T, db database) {
	b := &broker{}
	client := db.client(t, b.send)
	wantErr(t, db.produce(client, key, payout, false), store.ErrRejected)
	wantErr(t, db.produce(client, dedupe.Key{Operation: key.Operation}, payout, true), dedupe.ErrMissingKey)
	wantErr(t, db.produce(client, key, dedupe.OutboxMessage{To: payout.To}, true), dedupe.ErrMissingKey)
	wantErr(t, db.produce(client, key, dedupe.OutboxMessage{To: payout.To, Key: "order-17 "}, true),
		dedupe.ErrMalformedKey)
	wantErr(t, outbox.Flush(t.Context(), client, key), nil)
	db.want(t, b, 0, 0)

	var callers sync.WaitGroup
	for range 4 {
		callers.Go(func() { _ = db.produce(client, key, payout, true) })
	}
	callers.Wait()
	wantErr(t, db.produce(client, key, payout, true), outbox.ErrDuplicate)
	changed := dedupe.OutboxMessage{To: payout.To, Key: payout.Key, Body: []byte(`{}`)}
	wantErr(t, db.produce(client, key, changed, true), dedupe.ErrKeyReuse)
	wantErr(t, newRelay(t, client, 1).RunOnce(t.Context()), nil)
	db.want(t, b, 1, 1)

	shared := dedupe.Key{Operation: "pay-out", ID: "1"} // A handler uses this key before the producer does.
	work := func(context.Context, *dedupe.Operation) (int, error) { return 0, nil }
	_, err := dedupe.Do(t.Context(), client, shared, payout.Body, dedupe.AtLeastOnce(), work)
	wantErr(t, cmp.Or(err, db.produce(client, shared, payout, true)), dedupe.ErrOperationNameShared)

	// Nothing is sent for a terminated key until an operator allows a retry. This case also covers a large message.
	stopped := dedupe.Key{Operation: key.Operation, ID: "stopped"}
	large := dedupe.OutboxMessage{To: payout.To, Operation: "payout", Key: stopped.ID, Body: make([]byte, 90<<10)}
	dedupetest.TerminateAsOperator(t, client, stopped)
	wantErr(t, db.produce(client, stopped, large, true), dedupe.ErrTerminated)
	db.want(t, b, 1, 1)
	_, err = dedupetest.EngineOf(client).ApplyEvent(t.Context(), dedupetest.LoadRecord(t.Context(), client, stopped),
		rules.OperatorOverride{Action: rules.ActionAllowRetry, Operator: "ann", NewOwner: "operator"})
	wantErr(t, err, nil)
	wantErr(t, db.produce(client, stopped, large, true), nil)
	db.want(t, b, 2, 2)
	if b.got[0].Key != payout.Key || b.got[1].Key != large.Key || !bytes.Equal(b.got[1].Body, large.Body) {
		t.Error("the key or body of a sent message differs from the original")
	}
}
