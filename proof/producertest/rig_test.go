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
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/store"
)

var (
	key    = dedupe.Key{Tenant: "acme", Operation: "request-payout", ID: "4711"}
	payout = dedupe.Outgoing{To: "payouts", Key: "payout-4711", Body: []byte(`{"amount":100}`)}
)

// A database is a store with a business table beside it.
type database struct {
	store store.Store
	// produce adds a business row and the message in one transaction, and sends the message as the docs say.
	// If commit is false, the transaction fails.
	produce func(l *dedupe.Ledger, key dedupe.Key, o dedupe.Outgoing, commit bool) error
	rows    func() int
}

// A broker keeps the messages that it accepts.
type broker struct {
	mu      sync.Mutex
	got     []dedupe.Outgoing
	refuses string // a destination
}

func (b *broker) send(_ context.Context, d store.Dispatch) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if d.Messages[0].To == b.refuses {
		return fmt.Errorf("refused: %s", d.Messages[0].Body)
	}
	b.got = append(b.got, d.Messages...)
	return nil
}

func (db database) ledger(t *testing.T, send outbox.SendFunc) *dedupe.Ledger {
	t.Helper()
	return ledgertest.NewLedger(t, db.store, dedupe.AtLeastOnce(), dedupe.Config{Sender: send})
}

func (db database) want(t *testing.T, b *broker, rows, messages int) {
	t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	if got := db.rows(); got != rows || len(b.got) != messages {
		t.Fatalf("got %d rows and %d messages, want %d and %d", got, len(b.got), rows, messages)
	}
}

func newRelay(t *testing.T, l *dedupe.Ledger, every time.Duration) *outbox.Relay {
	t.Helper()
	tuned := ledgertest.Engine(l).Tuned(engine.Tuning{RelayEvery: every}.Derive(time.Minute))
	r, err := outbox.NewRelay(engine.As[dedupe.Ledger](tuned), key.Operation)
	wantErr(t, err, nil)
	return r
}

func wantErr(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got error %v, want %v", got, want)
	}
}

// producesOnce is the story that every database must pass.
func producesOnce(t *testing.T, db database) {
	b := &broker{}
	l := db.ledger(t, b.send)
	wantErr(t, db.produce(l, key, payout, false), store.ErrRejected)
	wantErr(t, db.produce(l, dedupe.Key{Operation: key.Operation}, payout, true), dedupe.ErrMissingKey)
	wantErr(t, db.produce(l, key, dedupe.Outgoing{To: payout.To}, true), dedupe.ErrMissingKey)
	wantErr(t, db.produce(l, key, dedupe.Outgoing{To: payout.To, Key: "order 17"}, true), dedupe.ErrMalformedKey)
	wantErr(t, outbox.Flush(t.Context(), l, key), nil)
	db.want(t, b, 0, 0)

	var callers sync.WaitGroup
	for range 4 {
		callers.Go(func() { _ = db.produce(l, key, payout, true) })
	}
	callers.Wait()
	wantErr(t, db.produce(l, key, payout, true), outbox.ErrDuplicate)
	changed := dedupe.Outgoing{To: payout.To, Key: payout.Key, Body: []byte(`{}`)}
	wantErr(t, db.produce(l, key, changed, true), dedupe.ErrKeyReuse)
	wantErr(t, newRelay(t, l, 1).Pass(t.Context()), nil)
	db.want(t, b, 1, 1)

	shared := dedupe.Key{Operation: "pay-out", ID: "1"} // USR-27: a worker has this record.
	work := func(context.Context, *dedupe.Operation) (int, error) { return 0, nil }
	_, err := dedupe.Do(t.Context(), l, shared, payout.Body, dedupe.AtLeastOnce(), work)
	wantErr(t, cmp.Or(err, db.produce(l, shared, payout, true)), dedupe.ErrOtherRole)

	// A terminated key sends nothing until an operator allows a retry. Its message is a large one.
	stopped := dedupe.Key{Operation: key.Operation, ID: "stopped"}
	large := dedupe.Outgoing{To: payout.To, Operation: "payout", Key: stopped.ID, Body: make([]byte, 90<<10)}
	ledgertest.Terminate(t, l, stopped)
	wantErr(t, db.produce(l, stopped, large, true), dedupe.ErrFailed)
	db.want(t, b, 1, 1)
	_, err = ledgertest.Engine(l).Apply(t.Context(), ledgertest.LookedAt(t.Context(), l, stopped),
		rules.Override{Action: rules.ActionAllowRetry, Operator: "ann", NewOwner: "operator"})
	wantErr(t, err, nil)
	wantErr(t, db.produce(l, stopped, large, true), nil)
	db.want(t, b, 2, 2)
	if b.got[0].Key != payout.Key || b.got[1].Key != large.Key || !bytes.Equal(b.got[1].Body, large.Body) {
		t.Error("a message has another key or body than was given")
	}
}
