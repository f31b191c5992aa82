package kafka_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/adaptertest"
	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	basetest.ReduceGC()
	m.Run()
}

// A clusterConn holds the settings for connecting to a real or fake Kafka cluster.
type clusterConn struct {
	brokers []string
	dial    func(ctx context.Context, network, host string) (net.Conn, error)
	options []kgo.Opt // applied to every client
}

// A broker is a kfake cluster on an in-memory network, which allows it to run in fake time.
type broker struct {
	*kfake.Cluster
	clusterConn

	net kfake.VirtualNetwork
}

func newBroker(ctx context.Context, opts ...kfake.Opt) (*broker, error) {
	b := &broker{}
	c, err := kfake.NewCluster(append([]kfake.Opt{
		kfake.NumBrokers(1), kfake.Ports(9092), kfake.ListenFn(b.net.Listen),
		kfake.SeedTopics(1, "work"), kfake.SeedTopics(1, "dead"), kfake.SeedTopics(1, "retry"),
	}, opts...)...)
	if err != nil {
		return nil, fmt.Errorf("kfake: %w", err)
	}
	b.Cluster = c
	b.clusterConn = clusterConn{
		c.ListenAddrs(), b.net.DialContext,
		[]kgo.Opt{
			kgo.Dialer(b.net.DialContext), kgo.MetadataMinAge(100 * time.Millisecond), kgo.DisableClientMetrics(),
		},
	}
	context.AfterFunc(ctx, c.Close)
	return b, nil
}

func (b *broker) config() sourceConfig {
	cfg := kafka.Config{Brokers: b.brokers, Group: "g", DeadLetter: "dead", Options: b.options}
	return sourceConfig{Topic: "work", Config: cfg}
}

// A breakableDialer is a dialer that can simulate a network failure. Cut closes its connections and makes later dials
// fail.
type breakableDialer struct {
	dial func(ctx context.Context, network, host string) (net.Conn, error)

	mu    sync.Mutex
	cut   bool
	conns []net.Conn
}

var errCut = errors.New("simulated network failure")

func (c *breakableDialer) DialContext(ctx context.Context, network, host string) (net.Conn, error) {
	conn, err := c.dial(ctx, network, host)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cut {
		if conn != nil {
			_ = conn.Close()
		}
		return nil, errCut
	}
	c.conns = append(c.conns, conn)
	return conn, err
}

func (c *breakableDialer) Cut() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.cut = true
	for _, conn := range c.conns {
		if conn != nil {
			_ = conn.Close()
		}
	}
}

// queue adapts the cluster for use by the contract test suite.
func (b *clusterConn) queue(cfg sourceConfig) *adaptertest.Queue {
	var mu sync.Mutex
	cables := map[queue.Source]*breakableDialer{}
	return &adaptertest.Queue{
		Open: func(ctx context.Context) (queue.Source, error) {
			c := &breakableDialer{dial: b.dial}
			cfg := cfg
			cfg.Options = append(append([]kgo.Opt{}, cfg.Options...), kgo.Dialer(c.DialContext))
			s, err := cfg.checked(ctx)
			if err != nil {
				return nil, err
			}
			mu.Lock()
			defer mu.Unlock()
			cables[s] = c
			return s, nil
		},
		GroupOf: func(sent string) string { return cfg.Topic + "/0/" + sent },
		Crash: func(_ context.Context, s queue.Source) error {
			mu.Lock()
			defer mu.Unlock()
			cables[s].Cut()
			go func() { _ = s.Close(context.Background()) }() // Stop the source's goroutines.
			return nil
		},
		Send: func(ctx context.Context, m queue.Message) (string, error) { return b.send(ctx, cfg.Topic, m) },
		DeadLetters: func(ctx context.Context) ([]adaptertest.DeadLetter, error) {
			return b.deadLetters(ctx, cfg.DeadLetter)
		},
	}
}

// send produces m to topic. It creates a client for each call, because a long-lived client could not be closed once the
// broker had shut down.
func (b *clusterConn) send(ctx context.Context, topic string, m queue.Message) (string, error) {
	client, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(b.brokers...), kgo.ProducerBatchMaxBytes(8 << 20), kgo.UnknownTopicRetries(-1),
	}, b.options...)...)
	if err != nil {
		return "", err
	}
	defer client.Close()
	r := &kgo.Record{Topic: topic, Value: m.Body}
	if m.Group != "" {
		r.Key = []byte(m.Group)
	}
	for _, a := range m.Attributes {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: a.Name, Value: a.Value})
	}
	r, err = client.ProduceSync(ctx, r).First()
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%s/%d/%d", r.Topic, r.Partition, r.Offset), nil
}

// read returns all records in a topic. It polls repeatedly because a fetch may cover only some of the partitions.
func (b *clusterConn) read(ctx context.Context, topic string) (all []*kgo.Record, err error) {
	client, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(b.brokers...), kgo.ConsumeTopics(topic), kgo.FetchMaxWait(100 * time.Millisecond),
	}, b.options...)...)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, topic)
	if err != nil {
		return nil, err
	}
	var total int64
	ends.Each(func(end kadm.ListedOffset) { total += end.Offset })
	for int64(len(all)) < total {
		ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
		got := client.PollFetches(ctx)
		cancel()
		if err := got.Err(); err != nil {
			return all, err
		}
		all = append(all, got.Records()...)
	}
	return all, nil
}

func (b *clusterConn) deadLetters(ctx context.Context, topic string) (all []adaptertest.DeadLetter, err error) {
	records, err := b.read(ctx, topic)
	for _, r := range records {
		d := adaptertest.DeadLetter{Message: queue.Message{Body: r.Value}}
		for _, h := range r.Headers {
			v := string(h.Value)
			switch h.Key {
			case deadletter.AttributeReason:
				d.Settlement.Reason = v
			case deadletter.AttributeDetail:
				d.Settlement.Detail = v
			case deadletter.AttributeIdentity:
				d.Settlement.Identity = v
			case deadletter.AttributeAttempts:
				d.Settlement.Attempts, _ = strconv.Atoi(v)
			default:
				if !strings.HasPrefix(h.Key, "Claimonce-") || h.Key == deadletter.AttributeSource {
					d.Message.Attributes = append(d.Message.Attributes, queue.Attribute{Name: h.Key, Value: h.Value})
				}
			}
		}
		all = append(all, d)
	}
	return all, err
}

// A sourceConfig holds a source's configuration, including timeouts that only tests can change.
type sourceConfig struct {
	kafka.Config

	Topic             string
	Drain, StallAfter time.Duration
}

func (c sourceConfig) source() *kafka.Source {
	s := kafka.Topic(c.Topic, c.Config)
	s.Tune(c.Drain, c.StallAfter)
	return s
}

// checked creates a source and returns it if Check succeeds.
func (c sourceConfig) checked(ctx context.Context) (*kafka.Source, error) {
	s := c.source()
	if err := s.Check(ctx); err != nil {
		return nil, errors.Join(err, s.Close(ctx))
	}
	return s, nil
}

// A stall is a parsed log entry that reports a stalled partition.
type stall struct {
	Msg       string `json:"msg"`
	Topic     string `json:"topic"`
	Partition int    `json:"partition"`
	Position  int    `json:"offset"`
	Open      int    `json:"open"`
}

// onStall returns a logger that calls f whenever a stalled partition is reported.
func onStall(f stallWriter) *slog.Logger { return slog.New(slog.NewJSONHandler(f, nil)) }

type stallWriter func(stall)

// Write implements [io.Writer].
func (w stallWriter) Write(line []byte) (int, error) {
	var s stall
	if json.Unmarshal(line, &s) == nil && strings.HasPrefix(s.Msg, "a partition is stalled") {
		w(s)
	}
	return len(line), nil
}

// mapStore is a minimal in-memory store, defined here because adapters do not depend on any store implementation.
type mapStore struct {
	mu  sync.Mutex
	all map[string]store.Record
}

func newMapStore() *mapStore { return &mapStore{all: map[string]store.Record{}} }

func (*mapStore) Describe() store.Capabilities { return store.Capabilities{} }

// Load implements [store.Store].
func (r *mapStore) Load(_ context.Context, key dedupe.Key) (store.Record, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.all[key.StoreID()].Clone(), nil
}

// CompareAndSwap implements [store.Store].
func (r *mapStore) CompareAndSwap(
	_ context.Context, key dedupe.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	stored := r.all[key.StoreID()]
	if !expect.MetBy(stored) {
		return stored.Clone(), fmt.Errorf("register: %w", store.ErrConflict)
	}
	r.all[key.StoreID()] = next.Clone()
	return next, nil
}
