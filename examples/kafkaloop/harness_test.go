package main

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/memstore"
)

// harness provides an in-process Kafka broker with a two-partition topic and a fake email provider. It runs on a fake
// clock.
type harness struct {
	t       *testing.T
	broker  *kfake.Cluster
	options []kgo.Opt
	client  *kgo.Client
	dedupe  *dedupe.Client
	// provider is called for each email, which counts as sent if it returns nil. Set it before starting a loop.
	provider func(email) error

	mu   sync.Mutex
	sent []string
}

func onKafka(t *testing.T, test func(*harness)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := &harness{t: t, provider: func(email) error { return nil }}
		var network kfake.VirtualNetwork
		var err error
		h.broker, err = kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9092), kfake.ListenFn(network.Listen),
			kfake.SeedTopics(2, topic), kfake.SeedTopics(1, deadLetterTopic))
		h.must(err)
		defer h.broker.Close()
		h.options = []kgo.Opt{
			kgo.SeedBrokers(h.broker.ListenAddrs()...), kgo.Dialer(network.DialContext), kgo.DisableClientMetrics(),
		}
		h.client, err = kgo.NewClient(append(slices.Clone(h.options),
			kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ConsumeTopics(deadLetterTopic))...)
		h.must(err)
		defer h.client.Close()
		h.dedupe, err = dedupe.NewClient(memstore.New(), dedupe.Config{MaxAttempts: 10})
		h.must(err)
		test(h)
	})
}

func (h *harness) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

func (h *harness) produce(partition int32, ids ...string) {
	for _, id := range ids {
		h.produceValue(partition, fmt.Sprintf(`{"id":%q,"to":"ann@example.com"}`, id))
	}
}

func (h *harness) produceValue(partition int32, value string) {
	r := &kgo.Record{Topic: topic, Partition: partition, Value: []byte(value)}
	h.must(h.client.ProduceSync(h.t.Context(), r).FirstErr())
}

func (h *harness) send(_ context.Context, e email) error {
	if err := h.provider(e); err != nil {
		return err
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.sent = append(h.sent, e.ID)
	return nil
}

func (h *harness) mailer() *mailer {
	return &mailer{dedupe: h.dedupe, send: h.send, log: slog.New(slog.DiscardHandler)}
}

// work runs one member of the consumer group for duration d.
func (h *harness) work(d time.Duration) {
	kafka, err := newKafkaClient(slices.Clone(h.options)...)
	if err != nil {
		h.t.Error(err)
		return
	}
	defer kafka.Close()
	ctx, stop := context.WithTimeout(h.t.Context(), d)
	defer stop()
	consume(ctx, kafka, h.mailer())
}

// rejectWhile makes the broker reject produce requests, or drop commits, while rejecting returns true.
func (h *harness) rejectWhile(key kmsg.Key, rejecting func() bool) {
	h.broker.ControlKey(key.Int16(), func(req kmsg.Request) (kmsg.Response, error, bool) {
		h.broker.KeepControl()
		if !rejecting() {
			return nil, nil, false
		}
		resp := req.ResponseKind()
		if produced, ok := resp.(*kmsg.ProduceResponse); ok {
			asked := req.(*kmsg.ProduceRequest).Topics[0]
			produced.Topics = []kmsg.ProduceResponseTopic{{
				Topic: asked.Topic, TopicID: asked.TopicID,
				Partitions: []kmsg.ProduceResponseTopicPartition{{ErrorCode: kerr.TopicAuthorizationFailed.Code}},
			}}
		}
		return resp, nil, true
	})
}

func (h *harness) wantSent(ids ...string) {
	h.t.Helper()
	if !slices.Equal(h.sent, ids) {
		h.t.Errorf("sent emails %q, want %q", h.sent, ids)
	}
}

func (h *harness) wantCommitted(partition int32, want int64) {
	h.t.Helper()
	offsets, err := kadm.NewClient(h.client).FetchOffsets(h.t.Context(), group)
	h.must(err)
	if got, _ := offsets.Lookup(topic, partition); max(got.At, 0) != want {
		h.t.Errorf("partition %d: committed offset is %d, want %d", partition, got.At, want)
	}
}

// wantDeadLetters checks how many dead letters have arrived since the previous call, and that each has a value and a
// reason.
func (h *harness) wantDeadLetters(want int) {
	h.t.Helper()
	ctx, cancel := context.WithTimeout(h.t.Context(), 10*time.Second)
	defer cancel()
	var got []*kgo.Record
	for ctx.Err() == nil {
		got = append(got, h.client.PollFetches(ctx).Records()...)
	}
	if len(got) != want {
		h.t.Errorf("got %d dead letters, want %d", len(got), want)
	}
	for _, r := range got {
		if len(r.Value) == 0 || len(r.Headers) != 1 || len(r.Headers[0].Value) == 0 {
			h.t.Errorf("got dead letter %q with headers %q, want a value and a reason", r.Value, r.Headers)
		}
	}
}
