package malformed_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

func kafkaKinds() map[string]func(*input, int) {
	body := func(b []byte) func(*input, int) {
		return func(s *input, _ int) { s.body, s.reason = b, deadletter.MalformedBody }
	}
	return map[string]func(*input, int){
		"a tombstone":        body(nil),
		"nothing in it":      body([]byte{}),
		"control characters": body([]byte("\x00\x01{}\x1b[2J")),
		"no UTF-8":           body([]byte(`{"n":1,"x":"` + "\xff\xfe" + `"}`)),
		"another encoding":   body([]byte("\xff\xfe{\x00}\x00")),
		"an empty key": func(s *input, _ int) {
			s.attrs[0].Value, s.key, s.reason = []byte{}, "", deadletter.MissingKey
		},
		"a null as the key": func(s *input, _ int) {
			s.attrs[0].Value, s.key, s.reason = nil, "", deadletter.MissingKey
		},
		"good, the key twice, the same": func(s *input, _ int) { s.attrs = append(s.attrs, s.attrs[0]) },
		"two keys": func(s *input, _ int) {
			s.attrs = append(s.attrs, text(queue.DefaultKeyAttribute, "other"))
			s.key, s.reason = "", deadletter.MalformedKey
		},
		"good, a thousand headers": func(s *input, _ int) { s.fill(1000, "") },
		"good, long headers": func(s *input, _ int) {
			s.attrs = append(s.attrs, text(strings.Repeat("name", 10_000), strings.Repeat("v", 100_000)))
		},
		"good, nearly a megabyte": rarely(func(s *input, n int) {
			s.body = fmt.Appendf(nil, `{"n":%d,"x":%q}`, n, strings.Repeat("x", 980_000))
		}),
		"nearly a megabyte": rarely(func(s *input, _ int) {
			s.body, s.reason = []byte(strings.Repeat("[", 980_000)), deadletter.MalformedBody
		}),
	}
}

func TestMalformedKafkaMessagesAreDeadLettered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var network kfake.VirtualNetwork
		broker, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9092),
			kfake.ListenFn(network.Listen), kfake.SeedTopics(4, "work"), kfake.SeedTopics(1, "dead"))
		if err != nil {
			t.Fatal(err)
		}
		defer broker.Close()
		options := []kgo.Opt{kgo.Dialer(network.DialContext), kgo.DisableClientMetrics()}
		client, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(broker.ListenAddrs()...)}, options...)...)
		if err != nil {
			t.Fatal(err)
		}
		defer client.Close()
		admin, j := kadm.NewClient(client), newChecker(malformed)
		sent := 0
		for _, s := range generateInputs(messages, kafkaKinds()) {
			for range 1 + s.copies {
				j.expect(produce(t, client, &s), &s)
				sent++
			}
		}
		source := kafka.Topic("work", kafka.Config{
			Brokers: broker.ListenAddrs(), Group: "g", DeadLetter: "dead", Options: options,
		})
		j.work(t, "Kafka", source, newFakeAWS(t).store(t), func() int {
			committed, err := admin.FetchOffsets(t.Context(), "g")
			if err != nil {
				t.Error(err)
			}
			left := sent
			committed.Each(func(o kadm.OffsetResponse) { left -= int(max(0, o.At)) })
			return left
		})
		ends, err := admin.ListEndOffsets(t.Context(), "dead")
		if err != nil {
			t.Fatal(err)
		}
		if end, _ := ends.Lookup("dead", 0); int(end.Offset) != j.dead {
			t.Errorf("got %d dead letters, want %d", end.Offset, j.dead)
		}
	})
}

func produce(t *testing.T, client *kgo.Client, s *input) (id string) {
	t.Helper()
	r := &kgo.Record{Topic: "work", Value: s.body}
	if s.key != "" {
		r.Key = []byte(s.key)
	}
	for _, a := range s.attrs {
		r.Headers = append(r.Headers, kgo.RecordHeader{Key: a.Name, Value: a.Value})
	}
	r, err := client.ProduceSync(t.Context(), r).First()
	if err != nil {
		t.Fatalf("%s: %v", s.kind, err)
	}
	return fmt.Sprintf("%s/%d/%d", r.Topic, r.Partition, r.Offset)
}
