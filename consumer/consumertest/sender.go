package consumertest

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/claimonce/claimonce/internal/broker/kafkamessage"
	"github.com/claimonce/claimonce/internal/broker/sendbatch"
	"github.com/claimonce/claimonce/internal/broker/sqsmessage"
	"github.com/claimonce/claimonce/internal/std/configcheck"
	"github.com/claimonce/claimonce/internal/std/safecall"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A Sender replaces the SQS or Kafka sender in a test of code that calls producer.Enqueue. It keeps the jobs in memory,
// and [Worker.Run] can run them:
//
//	sender := &consumertest.Sender{}
//	err := producer.Enqueue(ctx, sender, queueURL, job)
//	status := consumertest.New(t).Run(cfg, sender.Messages(queueURL)...)
//
// It rejects the jobs that the real sender would reject with its default settings. A destination that is a URL gets the
// rules of SQS, and any other gets those of Kafka, so give a test of an SQS producer a URL, such as
// "https://sqs.test/invoices" or "https://sqs.test/invoices.fifo". Nothing is sent to that address.
//
// The zero value is ready to use. A Sender is safe for concurrent use.
type Sender struct {
	mu   sync.Mutex
	sent map[string][]queue.Message // by destination
}

// Messages returns all the messages that have been sent to a destination, in order and including duplicates.
func (s *Sender) Messages(to string) []queue.Message {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.sent[to])
}

// Describe implements [store.Sender].
func (*Sender) Describe() store.SenderCapabilities {
	return store.SenderCapabilities{MixedTenants: true}
}

// Validate implements [store.Sender].
func (*Sender) Validate(batch store.OutboxBatch) error {
	var err error
	if slices.ContainsFunc(batch.Messages, func(m store.OutboxMessage) bool { return isQueueURL(m.To) }) {
		err = sendbatch.Validate(batch, checkQueueURL, sqsmessage.Check)
	} else {
		err = kafkamessage.Validate(batch, kafkamessage.DefaultMaxBytes)
	}
	if err != nil {
		return safecall.MarkLoggable(fmt.Errorf("consumertest: %w", err))
	}
	return nil
}

func isQueueURL(to string) bool {
	return strings.HasPrefix(to, "https://") || strings.HasPrefix(to, "http://")
}

func checkQueueURL(p *configcheck.Problems, to string) {
	p.AddIf(!isQueueURL(to), "the destination %q is not a queue URL, although another one in the batch is", to)
}

// Send implements [store.Sender]. It keeps nothing if the batch is invalid or ctx is done.
func (s *Sender) Send(ctx context.Context, batch store.OutboxBatch) error {
	if err := s.Validate(batch); err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("consumertest: send: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sent == nil {
		s.sent = map[string][]queue.Message{}
	}
	stamper := sendbatch.Stamper{Batch: batch}
	for _, m := range batch.Messages {
		s.sent[m.To] = append(s.sent[m.To], asDelivered(&stamper, m))
	}
	return nil
}

// asDelivered returns m as a worker would receive it.
func asDelivered(stamper *sendbatch.Stamper, m store.OutboxMessage) queue.Message {
	isSQS := isQueueURL(m.To)
	delivered := queue.Message{Body: slices.Clone(m.Body)}
	if !isSQS || sqsmessage.IsFIFO(m.To) {
		delivered.Group = m.Group
	}
	set := func(name, value string) {
		if value != "" || !isSQS {
			delivered.Attributes = append(delivered.Attributes, queue.Attribute{Name: name, Value: []byte(value)})
		}
	}
	for _, name := range slices.Sorted(maps.Keys(m.Attributes)) {
		set(name, m.Attributes[name])
	}
	stamper.Stamp(&m, set)
	return delivered
}
