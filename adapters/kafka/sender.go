package kafka

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/queue"
)

// A Sender sends what operations give to [outbox.Send] to Kafka topics: [dedupe.Outgoing].To is the topic. It is a [outbox.Sender],
// for the Config of a consumer or of a ledger:
//
//	sender, err := kafka.OpenSender(ctx, kafka.SenderConfig{Brokers: []string{"localhost:9092"}})
//	defer sender.Close(context.Background()) // after the consumer's Run
//	cfg := consumer.Config{OnAbandoned: …, Sender: sender}
//
// # Headers
//
// Each message carries its own key and the time at which the handler made it, under the names that a consumer looks at by default; the
// tenant of the operation, if it has one, as Tenant; the key of the operation that sent it, as Operation-Key, so that a reply finds its
// request; and Idempotent-Replayed: true if it may have been sent before.
//
// A consumer looks at no tenant by default: where operations have tenants, whoever receives their messages must say
// [consumer.TenantAttribute]("Tenant"). Else equal keys of two tenants meet in one scope, and the second is taken for a duplicate.
//
// # How often
//
// At least once: an answer that is lost, a crash, and whoever finds that a message may not have been sent, sends it again with the same key
// and body, so that a consumer which looks at keys takes it once. All copies go to one partition, unless the topic gets more partitions.
//
// # Order
//
// [dedupe.Outgoing].Group becomes the record's key, and messages of one Group are sent one after the other: none after one that the brokers have
// not acknowledged. What fails is sent again later, with all that follow it. A message without a Group has its own key as the record's.
//
// # Cost
//
// One produce request for each message at most; those that are ready for one broker at the same time share one. What is refused in company is sent
// once more alone. Messages to different topics, or of different groups, are sent at the same time, those of one group take a round trip each.
//
// A Sender has clients of its own, with connections and goroutines, which ask about the topics every five minutes: open one for the process, and
// call [Sender.Close] when nothing sends any more. It is safe for concurrent use.
type Sender struct {
	*producer

	cfg SenderConfig
	end func()
}

// NewSender makes no call: whether brokers and topics are there the first message tells.
func NewSender(cfg SenderConfig) (*Sender, error) {
	cfg = cfg.withDefaults()
	err := cfg.validate()
	if err == nil {
		err = refuse(cfg.Options, senderOwns())
	}
	s := &Sender{cfg: cfg}
	if err == nil {
		s.producer, err = newProducer(cfg.options())
	}
	if err != nil {
		return nil, fmt.Errorf("kafka: sender: %w: %w", queue.ErrSetup, err)
	}
	s.end = sync.OnceFunc(s.close)
	return s, nil
}

// OpenSender is NewSender and a question to the brokers: it fails at once if they refuse the user, and after half a minute if none answers. Whether a
// topic is there the first message tells.
func OpenSender(ctx context.Context, cfg SenderConfig) (*Sender, error) {
	s, err := NewSender(cfg)
	if err != nil {
		return nil, err
	}
	err = patiently(ctx, slog.New(slog.DiscardHandler), func(ctx context.Context) error {
		return explain("reach the brokers "+strings.Join(cfg.Brokers, ", "), s.client.Ping(ctx))
	})
	if err != nil {
		s.end()
		return nil, ended(ctx, err)
	}
	return s, nil
}

// Close waits for messages that are on their way until ctx ends, and ends the client. Of what has not arrived by then, Send returns an
// error, and so does every later call. Calling it again does no harm. Where brokers collect metrics of clients it can take two seconds more.
func (s *Sender) Close(ctx context.Context) error {
	err := errors.Join(s.client.Flush(ctx), s.alone.Flush(ctx))
	s.end()
	if err != nil {
		return fmt.Errorf("kafka: close the sender: some messages were still on their way, and will be sent again: %w", err)
	}
	return nil
}

// Send sends all messages of an operation and returns when all replicas that are in sync have them: see [Sender]. What Kafka would refuse of any
// of them is an error before the first is sent, as [Sender.Check] would have said. An error means that some may not have been sent; one of
// [queue.ErrSetup] says what a person has to do first. A topic that fails keeps no other topic's messages back.
//
// It ends with ctx, also if a broker does not answer, and gives each message 20 s at most.
func (s *Sender) Send(ctx context.Context, d outbox.Dispatch) error {
	all, err := s.records(d)
	if err != nil {
		return err
	}
	lines := inLines(all)
	errs := make([]error, len(lines))
	var tasks sync.WaitGroup
	for i, line := range lines {
		tasks.Go(func() { errs[i] = s.sendInOrder(ctx, line) })
	}
	tasks.Wait()
	return errors.Join(errs...)
}

// inLines puts records of one topic and key behind each other.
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

// sendInOrder waits for each answer: the client would send what is behind a record that was refused, and the order would be lost.
func (s *Sender) sendInOrder(ctx context.Context, line []*kgo.Record) error {
	for _, r := range line {
		if err := s.produce(ctx, r); err != nil {
			return s.explain(r.Topic, err)
		}
	}
	return nil
}

func (s *Sender) explain(topic string, err error) error {
	const refused = "the topic refuses the message, and would again: correct the handler that makes it, or the topic's settings"
	return explain("send to the topic "+topic, err,
		remedy{kerr.TopicAuthorizationFailed, "grant the worker WRITE and DESCRIBE on the topic"},
		remedy{kerr.ClusterAuthorizationFailed, "grant the worker WRITE on the topic, and before Kafka 3.0 IDEMPOTENT_WRITE on the cluster"},
		remedy{kerr.MessageTooLarge, "raise the topic's max.message.bytes, and set SenderConfig.MaxBytes to the smallest of all topics, so that handlers learn of it in time"},
		remedy{kerr.InvalidRecord, refused}, remedy{kerr.InvalidTimestamp, refused}, remedy{kerr.PolicyViolation, refused},
	)
}
