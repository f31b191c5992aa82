package consoletest

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/memory"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

const keyAttribute = "Idempotency-Key"

// A Queue holds dead letters in memory.
type Queue struct {
	Opens, Closes     atomic.Int64
	Waiting, InFlight int64
	DepthErr, SendErr error
	Sent              []string // the keys of redriven letters

	dead     *memory.Queue
	consumer *consumer.Consumer
}

func newQueue(t testing.TB, store store.Store) *Queue {
	handler := consumer.JSON(func(context.Context, *dedupe.Operation, struct{}) (string, error) { return "", nil })
	c, err := consumer.New(consumer.Config{
		Operation: "refund", Source: memory.New(memory.Config{}).Source(), Store: store, Handler: handler,
		Recovery: ledgertest.Marked(),
	})
	Must(t, err)
	return &Queue{dead: memory.New(memory.Config{Visibility: time.Hour}), consumer: c}
}

// Add adds a dead letter for each key.
func (q *Queue) Add(ids ...string) {
	for _, id := range ids {
		q.dead.Send(memory.Message{Attributes: map[string]string{keyAttribute: id}, Body: []byte(`"IBAN-DE89"`)})
	}
}

// Depth implements [operator.Queue].
func (q *Queue) Depth(context.Context) (operator.Depth, error) {
	return operator.Depth{Waiting: q.Waiting, InFlight: q.InFlight, Dead: int64(q.dead.Len())}, q.DepthErr
}

// Open implements [operator.Queue].
func (q *Queue) Open(context.Context) (*operator.Route, error) {
	q.Opens.Add(1)
	dead := countedSource{q.dead.Source(), &q.Closes}
	send := func(ctx context.Context, m *queue.Message, _ []string) error {
		if q.SendErr != nil {
			return q.SendErr
		}
		key, _ := q.consumer.Identify(m)
		q.Sent = append(q.Sent, key.ID)
		_, err := dead.Settle(ctx, m, queue.Disposal{Disposition: queue.Acked})
		return err
	}
	return &operator.Route{Name: "refunds", Consumer: q.consumer, Dead: dead, Send: send}, nil
}

type countedSource struct {
	queue.Source
	closes *atomic.Int64
}

func (s countedSource) Close(ctx context.Context) error {
	s.closes.Add(1)
	return s.Source.Close(ctx)
}
