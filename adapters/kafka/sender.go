package kafka

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A Sender publishes [outbox.Send] messages to Kafka. [dedupe.Outgoing].To is the topic.
//
//	cfg.Ledger.Sender = kafka.NewSender(kafka.SenderConfig{Brokers: brokers}) // cfg is a consumer.Config
//
// # Headers
//
// Each message carries:
//
//   - its own key and creation time, under the names that a consumer expects by default;
//   - Operation-Name, if [dedupe.Outgoing].Operation is set;
//   - Tenant, if the operation has one;
//   - Operation-Key, the key of the sending operation, so that a reply finds its request;
//   - Idempotent-Replayed: true, if the message may have been sent before.
//
// If operations have tenants, the receiver must set [consumer.TenantAttribute]("Tenant").
// Otherwise it takes equal keys of two tenants for duplicates.
//
// # Duplicates
//
// Delivery is at least once. After a lost answer or a crash, a message is sent again with the same key and body.
// All copies go to one partition, unless the topic gets more partitions.
//
// # Order
//
// [dedupe.Outgoing].Group becomes the record's key. Without a Group, tenant, operation and key make it up.
// Within a group, each message waits until the brokers have acknowledged the previous one.
// A failed message is sent again later, with all that follow it.
//
// # Cost
//
// A message takes at most one produce request, which it shares with others for the same broker. If a shared request is
// refused, the message is sent once more alone. Different topics and groups are sent in parallel.
//
// A Sender has its own connections and goroutines, and refreshes metadata every five minutes.
// It is safe for concurrent use, and consumers may share it, so none of them closes it. Send waits for the brokers, so
// nothing is lost if the process ends without [Sender.Close].
type Sender struct {
	*producer

	cfg   SenderConfig
	unfit error // the wrong settings; there is no producer then
	end   func()
}

// NewSender returns a sender. It makes no call. A consumer calls [Sender.CheckSetup] at its start.
func NewSender(cfg SenderConfig) *Sender {
	s := &Sender{cfg: cfg.withDefaults()}
	err := s.cfg.validate()
	if err == nil {
		s.producer, err = newProducer(s.cfg.options())
	}
	if err != nil {
		s.unfit = fmt.Errorf("kafka: sender: %w: %w", queue.ErrSetup, err)
		return s
	}
	s.end = sync.OnceFunc(s.close)
	return s
}

// CheckSetup verifies the settings, and that a broker accepts the user.
// A missing topic shows only with its first message.
func (s *Sender) CheckSetup(ctx context.Context) error {
	if s.unfit != nil {
		return s.unfit
	}
	return unanswered(explain("sender: reach the brokers", s.client.Ping(ctx)), s.cfg.Brokers)
}

// Close waits for messages in flight until ctx ends, then closes the client. Unfinished and later sends fail.
// A second Close does no harm. If the brokers collect client metrics, Close can take two seconds longer.
func (s *Sender) Close(ctx context.Context) error {
	if s.unfit != nil {
		return nil //nolint:nilerr // A sender with wrong settings has no client to close.
	}
	err := errors.Join(s.client.Flush(ctx), s.alone.Flush(ctx))
	s.end()
	if err != nil {
		return fmt.Errorf("kafka: close the sender: some messages were still on their way, and will be sent again: %w",
			err)
	}
	return nil
}

// Send publishes an operation's messages and returns when all in-sync replicas have them.
// It sends nothing if [Sender.Check] would fail. After any other error, some messages may be unsent.
// An error that wraps [queue.ErrSetup] says what to fix. A failing topic does not hold up other topics.
//
// Send ends with ctx, and gives each message at most 20 s.
func (s *Sender) Send(ctx context.Context, d store.Dispatch) error {
	all, err := s.records(d)
	if err != nil {
		return guard.Loggable(err)
	}
	lines := inLines(all)
	errs := make([]error, len(lines))
	var tasks sync.WaitGroup
	for i, line := range lines {
		tasks.Go(func() { errs[i] = s.sendInOrder(ctx, line) })
	}
	tasks.Wait()
	return guard.Loggable(errors.Join(errs...))
}

// inLines groups records by topic and key, keeping their order.
func inLines(all []*kgo.Record) (lines [][]*kgo.Record) {
	type name struct{ topic, key string }
	at := map[name]int{}
	for _, r := range all {
		n := name{r.Topic, string(r.Key)}
		i, ok := at[n]
		if !ok {
			i = len(lines)
			at[n], lines = i, append(lines, nil)
		}
		lines[i] = append(lines[i], r)
	}
	return lines
}

// sendInOrder waits for each answer. Otherwise later records would overtake a refused one.
func (s *Sender) sendInOrder(ctx context.Context, line []*kgo.Record) error {
	for _, r := range line {
		if err := s.produce(ctx, r); err != nil {
			return s.explain(r.Topic, err)
		}
	}
	return nil
}

func (s *Sender) explain(topic string, err error) error {
	const refused = "the topic refuses the message, and would again: " +
		"correct the handler that makes it, or the topic's settings"
	return explain("send to the topic "+topic, err,
		remedy{kerr.TopicAuthorizationFailed, "grant the worker WRITE and DESCRIBE on the topic"},
		remedy{
			kerr.ClusterAuthorizationFailed,
			"grant the worker WRITE on the topic, and before Kafka 3.0 IDEMPOTENT_WRITE on the cluster",
		},
		remedy{
			kerr.MessageTooLarge, "raise the topic's max.message.bytes, " +
				"and set SenderConfig.MaxBytes to the smallest of all topics, so that handlers learn of it in time",
		},
		remedy{kerr.InvalidRecord, refused}, remedy{kerr.InvalidTimestamp, refused},
		remedy{kerr.PolicyViolation, refused},
	)
}
