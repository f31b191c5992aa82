package clients_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
	"github.com/twmb/franz-go/pkg/kfake"
)

// This file tests the sarama and kafka-go consumer loops that examples/kafkaloop/README.md links to.

// mailer is a stand-in for the mailer in examples/kafkaloop. That example's own tests cover its use of dedupe.Do.
type mailer struct {
	handled []string // topic/partition/offset of each handled record
	stopAt  string   // record value that triggers a simulated shutdown
	stop    func()
}

func (m *mailer) handle(ctx context.Context, position string, value []byte, deadLetter func(error) error) error {
	m.handled = append(m.handled, position)
	switch string(value) {
	case "poison":
		return deadLetter(errors.New("the value is not an email"))
	case m.stopAt:
		m.stop()
		return ctx.Err()
	}
	return nil
}

type groupHandler struct {
	mailer   *mailer
	producer sarama.SyncProducer
}

func (groupHandler) Setup(sarama.ConsumerGroupSession) error   { return nil }
func (groupHandler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h groupHandler) ConsumeClaim(session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim) error {
	for r := range claim.Messages() {
		position := fmt.Sprintf("%s/%d/%d", r.Topic, r.Partition, r.Offset)
		deadLetter := func(reason error) error {
			headers := []sarama.RecordHeader{{Key: []byte("Reason"), Value: []byte(reason.Error())}}
			for _, header := range r.Headers {
				headers = append(headers, *header)
			}
			_, _, err := h.producer.SendMessage(&sarama.ProducerMessage{
				Topic: "emails.dead", Key: sarama.ByteEncoder(r.Key), Value: sarama.ByteEncoder(r.Value),
				Headers: headers,
			})
			return err
		}
		if err := h.mailer.handle(session.Context(), position, r.Value, deadLetter); err != nil {
			return err // The session has ended. The partition's next owner starts with this record.
		}
		session.MarkMessage(r, "")
	}
	return nil
}

func runSarama(ctx context.Context, brokers []string, m *mailer) error {
	cfg := sarama.NewConfig()
	cfg.Consumer.Offsets.Initial = sarama.OffsetOldest
	cfg.Producer.RequiredAcks = sarama.WaitForAll
	cfg.Producer.Return.Successes = true
	producer, err := sarama.NewSyncProducer(brokers, cfg)
	if err != nil {
		return err
	}
	group, err := sarama.NewConsumerGroup(brokers, "mailer", cfg)
	if err != nil {
		return errors.Join(err, producer.Close())
	}
	for err == nil && ctx.Err() == nil {
		err = group.Consume(ctx, []string{"emails"}, groupHandler{mailer: m, producer: producer})
	}
	return errors.Join(err, group.Close(), producer.Close())
}

func consumeWithKafkaGo(ctx context.Context, reader *kafka.Reader, writer *kafka.Writer, m *mailer) error {
	for {
		r, err := reader.FetchMessage(ctx)
		if err != nil {
			return err
		}
		position := fmt.Sprintf("%s/%d/%d", r.Topic, r.Partition, r.Offset)
		deadLetter := func(reason error) error {
			headers := append(slices.Clone(r.Headers), kafka.Header{Key: "Reason", Value: []byte(reason.Error())})
			return writer.WriteMessages(ctx, kafka.Message{Key: r.Key, Value: r.Value, Headers: headers})
		}
		if err := m.handle(ctx, position, r.Value, deadLetter); err != nil {
			return err
		}
		if err := reader.CommitMessages(ctx, r); err != nil {
			return err
		}
	}
}

func runKafkaGo(ctx context.Context, brokers []string, m *mailer) error {
	reader := kafka.NewReader(kafka.ReaderConfig{
		Brokers: brokers, GroupID: "mailer", Topic: "emails", CommitInterval: time.Second, MaxWait: time.Second,
	})
	writer := &kafka.Writer{Addr: kafka.TCP(brokers...), Topic: "emails.dead", RequiredAcks: kafka.RequireAll}
	return errors.Join(consumeWithKafkaGo(ctx, reader, writer, m), reader.Close(), writer.Close())
}

func TestKafkaLoopsCommitOnlyFinishedRecords(t *testing.T) {
	t.Parallel()
	for name, run := range map[string]func(context.Context, []string, *mailer) error{
		"sarama": runSarama, "kafka-go": runKafkaGo,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			brokers := startKafka(t, "first", "poison", "unfinished", "last")
			for _, c := range []struct {
				stopAt string
				want   []string
			}{
				{"unfinished", []string{"emails/0/0", "emails/0/1", "emails/0/2"}},
				{"last", []string{"emails/0/2", "emails/0/3"}},
			} {
				ctx, stop := context.WithTimeout(t.Context(), time.Minute)
				m := &mailer{stopAt: c.stopAt, stop: stop}
				err := run(ctx, brokers, m)
				stop()
				if !slices.Equal(m.handled, c.want) {
					t.Fatalf("handled records %q (error: %v), want %q", m.handled, err, c.want)
				}
			}
			wantDeadLetter(t, brokers, "poison")
		})
	}
}

// startKafka starts a broker and produces the given values to its "emails" topic.
func startKafka(t *testing.T, values ...string) (brokers []string) {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "emails", "emails.dead"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cluster.Close)
	brokers = cluster.ListenAddrs()
	writer := &kafka.Writer{Addr: kafka.TCP(brokers...), Topic: "emails", RequiredAcks: kafka.RequireAll, BatchSize: 1}
	for _, value := range values {
		err = errors.Join(err, writer.WriteMessages(t.Context(), kafka.Message{Value: []byte(value)}))
	}
	if err = errors.Join(err, writer.Close()); err != nil {
		t.Fatal(err)
	}
	return brokers
}

func wantDeadLetter(t *testing.T, brokers []string, value string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	reader := kafka.NewReader(kafka.ReaderConfig{Brokers: brokers, Topic: "emails.dead", MaxWait: time.Second})
	r, err := reader.FetchMessage(ctx)
	if err = errors.Join(err, reader.Close()); err != nil || string(r.Value) != value || len(r.Headers) != 1 {
		t.Errorf("got dead letter %q, headers %q, error %v; want %q with a reason", r.Value, r.Headers, err, value)
	}
}
