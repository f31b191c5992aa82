package avro_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/avro"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"
	"github.com/twmb/franz-go/pkg/sr/srfake"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store/memstore"
)

// Schema IDs in the fake registry.
const older, current, newer = 1, 2, 3

var schemas = map[int]string{
	older: `{"type": "record", "name": "Order", "fields": [
		{"name": "id", "type": "string"}, {"name": "address", "type": "string"}]}`,
	current: orderSchema,
	newer: `{"type": "record", "name": "Order", "fields": [
		{"name": "note", "type": "string", "default": "none"}, {"name": "quantity", "type": "int", "default": 1},
		{"name": "id", "type": "string"}, {"name": "address", "type": "string"}]}`,
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func encode(schema int, id, address string) []byte {
	header := must(new(sr.ConfluentHeader).AppendEncode(nil, schema, nil))
	return must(avro.MustParse(schemas[schema]).AppendEncode(header, map[string]any{"id": id, "address": address}))
}

// registryTransport serves a registry from memory. Requests hang between downAt and upAt.
type registryTransport struct {
	handler      http.Handler
	downAt, upAt time.Time
}

func (rt registryTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	if now := time.Now(); now.After(rt.downAt) && now.Before(rt.upAt) {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	w := httptest.NewRecorder()
	rt.handler.ServeHTTP(w, r)
	return w.Result(), nil
}

// newRegistry returns a client for a fake registry that goes down after one minute, for the given duration.
func newRegistry(outage time.Duration) *sr.Client {
	fake := srfake.NewRegistry()
	for id := older; id <= newer; id++ {
		fake.SeedSchema("orders-value", id, id, sr.Schema{Schema: schemas[id]})
	}
	downAt := time.Now().Add(time.Minute)
	transport := registryTransport{fake.Handler(), downAt, downAt.Add(outage)}
	return must(sr.NewClient(sr.HTTPClient(&http.Client{Transport: transport})))
}

func TestDuplicateIsRecognizedUnderAnySchema(t *testing.T) {
	t.Parallel()
	first := encode(current, "order-17", "1 Elm St")
	for name, c := range map[string]struct {
		second []byte
		reason string
	}{
		"a newer schema":      {second: encode(newer, "order-17", "1 Elm St")},
		"an older schema":     {second: encode(older, "order-17", "1 Elm St")},
		"a different address": {encode(newer, "order-17", "2 Oak St"), deadletter.KeyReuse},
		"an unknown schema":   {[]byte{0, 0, 0, 0, 99, 0}, deadletter.MalformedBody},
		"a truncated value":   {first[:8], deadletter.MalformedBody},
		"not Avro":            {[]byte(`{"id":"order-17"}`), deadletter.MalformedBody},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ship := func(context.Context, *dedupe.Operation, Order) (string, error) { return "", nil }
			w := consumertest.New(t)
			w.Run(config(newRegistry(0), ship), consumertest.Message("", first), consumertest.Message("", c.second))
			got := w.Outcomes
			if got[0].Runs != 1 || got[1].Runs != 0 || got[1].Reason != c.reason ||
				got[1].Status == consumertest.Waiting {
				t.Errorf("got %+v, want only the first message to run and the second to have reason %q", got, c.reason)
			}
		})
	}
}

// newTopic returns a Kafka source that has a retry topic, and a function that produces an order with the customer as
// its record key.
func newTopic(t *testing.T) (_ *kafka.Source, send func(customer, id string, schema int)) {
	t.Helper()
	var network kfake.VirtualNetwork
	broker := must(kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9092), kfake.ListenFn(network.Listen),
		kfake.SeedTopics(1, "orders", "dead", "retry")))
	t.Cleanup(broker.Close)
	options := []kgo.Opt{kgo.Dialer(network.DialContext), kgo.DisableClientMetrics()}
	producer := must(kgo.NewClient(append(options, kgo.SeedBrokers(broker.ListenAddrs()...))...))
	t.Cleanup(producer.Close)
	source := kafka.Topic("orders", kafka.Config{
		Brokers: broker.ListenAddrs(), Group: "shop", DeadLetter: "dead", Retry: "retry", Options: options,
	})
	return source, func(customer, id string, schema int) {
		record := &kgo.Record{Topic: "orders", Key: []byte(customer), Value: encode(schema, id, "1 Elm St")}
		must(producer.ProduceSync(t.Context(), record).First())
	}
}

func TestRegistryOutageNeitherLosesNorReordersMessages(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var shipped workertest.CallOrderLog
		cfg := config(newRegistry(time.Hour), func(_ context.Context, _ *dedupe.Operation, o Order) (string, error) {
			shipped.Add("%s", o.ID)
			return "", nil
		})
		source, send := newTopic(t)
		cfg.Source = source
		cfg.Store = memstore.New()
		cfg.Logger = slog.New(slog.DiscardHandler)
		defer workertest.StartWorker(t, must(consumer.New(cfg))).Stop()
		send("bob", "bob-1", current)
		time.Sleep(2 * time.Minute)

		const backlog = 100
		for i := range backlog {
			send(strconv.Itoa(i), strconv.Itoa(i), newer)
		}
		send("ann", "ann-1", newer)
		send("ann", "ann-2", current)
		send("bob", "bob-2", current)
		time.Sleep(time.Minute)
		if got, want := shipped.All(), []string{"bob-1", "bob-2"}; !slices.Equal(got, want) {
			t.Errorf("got %v during the outage, want %v", got, want)
		}

		time.Sleep(90 * time.Minute)
		all := shipped.All()
		if got, want := workertest.FilterByPrefix(all, "ann"), []string{"ann-1", "ann-2"}; !slices.Equal(got, want) {
			t.Errorf("got %v after the outage, want %v", got, want)
		}
		if got, want := len(all), backlog+4; got != want {
			t.Errorf("got %d shipments, want %d", got, want)
		}
	})
}

func TestDecoderDoesNotCacheACancellation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		orders := &decoder{registry: newRegistry(time.Second), reader: avro.MustParse(orderSchema)}
		m := &queue.Message{Body: encode(current, "order-17", "1 Elm St")}
		workertest.AdvanceFakeTime(time.Minute + time.Millisecond)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := orders.decode(ctx, m); err == nil {
			t.Fatal("got no error while the registry hangs, want one")
		}
		if _, err := orders.decode(t.Context(), m); err != nil {
			t.Errorf("got %v with a new context, want the order", err)
		}
	})
}
