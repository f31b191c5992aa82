package kafka_test

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
)

// BenchmarkSource measures the source's overhead compared with a plain franz-go client, using an in-process broker.
// Each record has two headers and one of about a thousand keys.
func BenchmarkSource(b *testing.B) {
	c, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(4, "work"), kfake.SeedTopics(1, "dead"))
	if err != nil {
		b.Fatal(err)
	}
	defer c.Close()
	const records = 500_000
	fill(b, c.ListenAddrs(), records)
	b.Run("client", func(b *testing.B) {
		for b.Loop() {
			client, err := kgo.NewClient(kgo.SeedBrokers(c.ListenAddrs()...), kgo.ConsumeTopics("work"))
			if err != nil {
				b.Fatal(err)
			}
			for n := 0; n < records; {
				n += client.PollRecords(b.Context(), 500).NumRecords()
			}
			client.Close()
		}
		reportPerRecord(b, records)
	})
	for name, order := range map[string]kafka.Order{
		"source, order by key": kafka.OrderKey, "source, no order": kafka.OrderNone,
	} {
		b.Run(name, func(b *testing.B) {
			for i := 0; b.Loop(); i++ {
				consume(b, kafka.Config{
					Brokers: c.ListenAddrs(), Group: name + time.Now().String(),
					DeadLetter: "dead", Order: order,
				}, records)
			}
			reportPerRecord(b, records)
		})
	}
}

func reportPerRecord(b *testing.B, records int) {
	b.Helper()
	b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/float64(records), "ns/record")
	b.ReportMetric(float64(b.N)*float64(records)/b.Elapsed().Seconds(), "records/s")
}

func consume(b *testing.B, cfg kafka.Config, records int) {
	b.Helper()
	src := kafka.Topic("work", cfg)
	for n := 0; n < records; {
		msgs, err := src.Receive(b.Context(), 100)
		if err != nil {
			b.Fatal(err)
		}
		for _, m := range msgs {
			if err := src.Ack(b.Context(), m); err != nil {
				b.Fatal(err)
			}
		}
		n += len(msgs)
	}
	if err := src.Close(context.WithoutCancel(b.Context())); err != nil {
		b.Fatal(err)
	}
}

func fill(b *testing.B, brokers []string, records int) {
	b.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.DefaultProduceTopic("work"))
	if err != nil {
		b.Fatal(err)
	}
	defer client.Close()
	value := make([]byte, 100)
	for i := range records {
		client.Produce(b.Context(), &kgo.Record{
			Key: []byte{byte(i), byte(i >> 8 & 3)}, Value: value,
			Headers: []kgo.RecordHeader{
				{Key: keyHeader, Value: []byte("0123456789abcdef")}, {Key: "Tenant", Value: []byte("acme")},
			},
		}, nil)
	}
	if err := client.Flush(b.Context()); err != nil {
		b.Fatal(err)
	}
}
