package consoletest

import (
	"context"
	"strings"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// bodyPrefix simulates personal data in a message body, which the console must show only on request.
const bodyPrefix = "IBAN-DE89 "

// A FakeDeadLetterQueue holds dead letters in memory.
type FakeDeadLetterQueue struct {
	Opens, Closes     atomic.Int64
	Waiting, InFlight int64
	DepthErr, SendErr error
	Sent              []string // the keys of redriven dead letters

	dead  *memqueue.Queue
	store store.Store
}

func newQueue(store store.Store) *FakeDeadLetterQueue {
	return &FakeDeadLetterQueue{dead: memqueue.New(memqueue.Config{VisibilityTimeout: time.Hour}), store: store}
}

// AddDeadLetters adds a dead letter for each ID. Like a worker, it tags each one with the identity of the operation's
// current record.
func (q *FakeDeadLetterQueue) AddDeadLetters(ids ...string) {
	for _, id := range ids {
		key := dedupe.Key{Operation: "refund", ID: id}
		rec, _ := q.store.Load(context.Background(), key) // Without a record the dead letter has no owner hash.
		identity := dlqmeta.IdentityOf(key, rec.Lease.Owner)
		q.dead.Send(memqueue.Message{Identity: identity.String(), Body: []byte(bodyPrefix + id)})
	}
}

// AddMessage adds an arbitrary message to the dead-letter queue.
func (q *FakeDeadLetterQueue) AddMessage(m memqueue.Message) { q.dead.Send(m) }

// Depth implements [admin.Queue].
func (q *FakeDeadLetterQueue) Depth(context.Context) (admin.QueueDepth, error) {
	return admin.QueueDepth{Waiting: q.Waiting, InFlight: q.InFlight, DeadLetters: int64(q.dead.Len())}, q.DepthErr
}

// OpenRedriver implements [admin.Queue].
func (q *FakeDeadLetterQueue) OpenRedriver(context.Context) (*admin.Redriver, error) {
	q.Opens.Add(1)
	dead := closeCountingSource{q.dead.Source(), &q.Closes}
	send := func(ctx context.Context, m *queue.Message) error {
		if q.SendErr != nil {
			return q.SendErr
		}
		q.Sent = append(q.Sent, strings.TrimPrefix(string(m.Body), bodyPrefix))
		_, err := dead.Settle(ctx, m, queue.Settlement{Disposition: queue.Acked})
		return err
	}
	return &admin.Redriver{Name: "refunds", DeadLetters: dead, Send: send}, nil
}

type closeCountingSource struct {
	queue.Source
	closes *atomic.Int64
}

func (s closeCountingSource) Close(ctx context.Context) error {
	s.closes.Add(1)
	return s.Source.Close(ctx)
}
