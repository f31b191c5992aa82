package root_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/ops/admin/kafkaadmin"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store/memstore"
)

// openTopics starts an in-process Kafka cluster with the given topics. The returned client consumes the first one.
func openTopics(h *harness, topics ...string) (client *kgo.Client, brokers string) {
	h.t.Helper()
	return openCluster(h, []kfake.Opt{kfake.SeedTopics(1, topics...)}, kgo.ConsumeTopics(topics[0]))
}

func openCluster(h *harness, server []kfake.Opt, opts ...kgo.Opt) (client *kgo.Client, brokers string) {
	h.t.Helper()
	var net kfake.VirtualNetwork
	server = append(server, kfake.NumBrokers(1), kfake.Ports(9092), kfake.ListenFn(net.Listen))
	cluster, err := kfake.NewCluster(server...)
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(cluster.Close)
	h.cluster, h.network = cluster, &net
	h.kafka = []kgo.Opt{kgo.Dialer(net.DialContext), kgo.DisableClientMetrics()}
	brokers = cluster.ListenAddrs()[0]
	client, err = kgo.NewClient(append(append(opts, kgo.SeedBrokers(brokers)), h.kafka...)...)
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(client.Close)
	return client, brokers
}

// A Kafka dead letter is sent back to its topic only once, no matter how many times the command is run.
func TestRedriveOnKafka(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		client, brokers := openTopics(h, "refunds", "refunds.dead")
		for id, reason := range map[string]string{
			"order-1": deadletter.Exhausted, "order-2": deadletter.MalformedBody,
		} {
			h.produceDeadLetter(client, id, reason)
		}
		h.exec("doctor -o refund --topic refunds --dead-letters refunds.dead --brokers "+brokers, 0)
		if out := h.exec("doctor -o refund --topic refunds --dead-letters none --window 1d --brokers "+brokers,
			exitFailed); !strings.Contains(out, "none") || !strings.Contains(out, "the window of") {
			t.Errorf("got %s, want both the missing topic and the short window to be reported", out)
		}
		out := h.exec("doctor -o refund --topic nor --dead-letters none --sample --brokers "+brokers, exitFailed)
		if !strings.Contains(out, "the topic nor: UNKNOWN") ||
			!strings.Contains(out, "the topic none: UNKNOWN") || strings.Contains(out, "cannot read") {
			t.Errorf("got %s, want both missing topics to be reported", out)
		}
		wantTexts(t, out, "topic-partition. (create the topic, or correct its name)")
		line := "redrive -o refund --brokers " + brokers + " --topic refunds --dead-letters refunds.dead"
		if out := h.exec(line, 0); strings.Count(out, "Every consumer group of the topic refunds ") != 1 {
			t.Errorf("got %s, want one warning about the topic's other groups", out)
		}
		for range 2 {
			h.exec(line+" --yes", exitRejected) // The malformed message is skipped.
		}
		h.wantRedriven(client, "order-1")
		h.exec(line+" --invalid --yes", 0)
		h.wantRedriven(client, "order-2")
		h.exec(line, 0)
	})
}

func TestEveryPreviewWarnsThatOldConsumersRetryMayHaveRun(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		client, brokers := openTopics(h, "refunds", "refunds.dead")
		h.produceDeadLetter(client, "order-1", deadletter.MalformedBody,
			kgo.RecordHeader{Key: deadletter.AttributeSource, Value: []byte("refunds.retry/0/0")},
			kgo.RecordHeader{Key: deadletter.AttributeIdentity, Value: []byte(`{"operation":"refund"}`)},
			kgo.RecordHeader{Key: deadletter.AttributeDetail, Value: []byte(dlqmeta.ErrForeignRetry.Error())})
		flags := " -o refund --brokers " + brokers + " --topic refunds --dead-letters refunds.dead"
		commitFirstRefund(t, client, "workers")
		const renamed, warning = " --renamed-topic refunds.retry=refunds", "may have run it"
		h.wantText("dead-letters"+flags, warning)
		h.wantText("redrive --invalid"+flags+renamed, warning, "redrive!")
		if out := h.exec("redrive"+flags+renamed, 0); strings.Contains(out, "resend the message") {
			t.Errorf("got %s, want no advice to resend the message", out)
		}
	})
}

func (h *harness) produceDeadLetter(client *kgo.Client, id, reason string, more ...kgo.RecordHeader) {
	h.t.Helper()
	deadLetter := &kgo.Record{Topic: "refunds.dead", Value: []byte("1"), Headers: []kgo.RecordHeader{
		{Key: queue.DefaultKeyAttribute, Value: []byte(id)}, {Key: deadletter.AttributeReason, Value: []byte(reason)},
	}}
	deadLetter.Headers = append(deadLetter.Headers, more...)
	if err := client.ProduceSync(h.t.Context(), deadLetter).FirstErr(); err != nil {
		h.t.Fatal(err)
	}
	time.Sleep(time.Second)
}

func (h *harness) wantRedriven(client *kgo.Client, id string) {
	h.t.Helper()
	got := client.PollFetches(h.t.Context()).Records()
	if len(got) != 1 || string(got[0].Headers[0].Value) != id {
		h.t.Fatalf("got redriven records %+v, want %s exactly once", got, id)
	}
}

// sharedDLQ is a fixture with a single dead-letter topic that holds messages from the topics "eu", "us" and "gone".
type sharedDLQ struct {
	*harness

	client  *kgo.Client
	brokers string
	redrive string
}

func openSharedDLQ(h *harness) sharedDLQ {
	h.t.Helper()
	client, brokers := openTopics(h, "eu", "us", "refunds.dead")
	for _, topic := range []string{"eu", "us", "gone"} {
		source := kgo.RecordHeader{Key: deadletter.AttributeSource, Value: []byte(topic + "/0/7")}
		h.produceDeadLetter(client, "from-"+topic, deadletter.Exhausted, source)
	}
	return sharedDLQ{h, client, brokers, "redrive -o refund --dead-letters refunds.dead --brokers " + brokers}
}

func (s sharedDLQ) wantRecords(eu, us int64) {
	s.t.Helper()
	ends, err := kadm.NewClient(s.client).ListEndOffsets(s.t.Context(), "eu", "us")
	got := map[string]int64{"eu": ends["eu"][0].Offset, "us": ends["us"][0].Offset}
	if want := map[string]int64{"eu": eu, "us": us}; err != nil || !maps.Equal(got, want) {
		s.t.Fatalf("got record counts %v (%v), want %v", got, err, want)
	}
}

func TestRedriveDoesNotSendDeadLettersToTheWrongTopic(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := openSharedDLQ(h)
		out := h.exec(s.redrive+" --topic eu --invalid --reason fixed --yes", exitRejected)
		if want := `the message came from the unlisted topic "us"`; !strings.Contains(out, want) {
			t.Errorf("got %s, want %q", out, want)
		}
		wantTexts(t, out, "only if a worker still reads it", "uses the same provider")
		s.wantRecords(1, 0)
		h.wantRedriven(s.client, "from-eu")

		h.exec(s.redrive+" --topic eu,us --yes", exitRejected)
		s.wantRecords(1, 1)

		sharedTopic{harness: h, client: s.client}.commit("workers", "eu")
		h.exec(s.redrive+" --topic eu,us --renamed-topic gone=eu --yes", 0)
		s.wantRecords(2, 1)
		h.wantRedriven(s.client, "from-gone")
	})
}

func TestRedriveReturnsEachDeadLetterToItsOriginalTopic(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := openSharedDLQ(h)
		h.produceDeadLetter(s.client, "from-nowhere", deadletter.Exhausted)
		line := s.redrive + " --topic us --topic eu"
		out := h.exec(line, 0)
		for _, want := range []string{"2 to redrive, 2 to skip\n1 to eu\n1 to us\n", "original topic is unknown"} {
			if !strings.Contains(out, want) {
				t.Errorf("got the preview %s, want %q", out, want)
			}
		}
		h.exec(line+" --yes", exitRejected)
		s.wantRecords(1, 1)
		h.wantRedriven(s.client, "from-eu")

		h.exec(s.redrive+" --topic us from-nowhere --yes", 0)
		s.wantRecords(1, 2)

		cfg := kafka.Config{
			Brokers: []string{s.brokers}, Options: h.kafka, Group: "workers", DeadLetter: "refunds.dead",
			MoreTopics: []string{"us"},
		}
		depth, err := kafkaadmin.Queue{Topic: "eu", Config: cfg}.Depth(t.Context())
		if err != nil || depth.Waiting != 3 || depth.DeadLetters != 1 {
			t.Errorf("got %+v, %v, want 3 messages waiting across both topics and 1 dead letter", depth, err)
		}
	})
}

func TestInvalidTopicListsAreRejected(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		const redrive = "redrive -o refund --brokers localhost:1 --dead-letters dead "
		for _, line := range []string{
			redrive + "--topic eu,dead",
			redrive + "--topic eu,",
			redrive + "--topic eu --renamed-topic gone",
			redrive + "--topic eu --renamed-topic gone=us",
			redrive + "--topic eu,us --renamed-topic us=eu",
			"send --brokers localhost:1 --topic eu,us order-1 {}",
		} {
			h.exec(line, exitUsage)
		}
	})
}

func TestDoctorChecksEveryTopic(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		_, brokers := openTopics(h, "eu", "us", "dead")
		out := h.exec("doctor -o refund --topic eu,us,none --dead-letters dead --sample --brokers "+brokers, exitFailed)
		for _, want := range []string{"the topic none: UNKNOWN", "the topic us is empty"} {
			if !strings.Contains(out, want) {
				t.Errorf("got %s, want %q", out, want)
			}
		}
	})
}

func TestRedriveWarnsAboutTombstones(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		client, brokers := openTopics(h, "customers", "refunds.dead")
		reason := kgo.RecordHeader{Key: deadletter.AttributeReason, Value: []byte(deadletter.MissingKey)}
		for _, value := range [][]byte{nil, {}} { // Only a nil value is a tombstone; an empty one is not.
			deadLetter := &kgo.Record{
				Topic: "refunds.dead", Key: []byte("ann"), Value: value, Headers: []kgo.RecordHeader{reason},
			}
			if err := client.ProduceSync(t.Context(), deadLetter).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		redrive := "redrive -o refund --topic customers --dead-letters refunds.dead --brokers " + brokers
		wantTexts(t, h.exec(redrive, 0), "set SkipTombstones")
		for _, line := range []string{redrive, redrive + " --invalid"} {
			if out := h.exec(line, 0); strings.Count(out, "a late tombstone") != 1 {
				t.Errorf("%s: got %s, want one warning about a late tombstone", line, out)
			}
		}
	})
}

// produceDeadLetters writes n dead letters with the reason Exhausted. Their timestamps are shuffled so that time order
// differs from offset order.
func (h *harness) produceDeadLetters(client *kgo.Client, n, size int) {
	h.t.Helper()
	deadLetters, value := make([]*kgo.Record, n), make([]byte, size)
	for i, age := range rand.New(rand.NewPCG(1, 2)).Perm(n) {
		deadLetters[i] = &kgo.Record{Topic: "refunds.dead", Value: value, Headers: []kgo.RecordHeader{
			{Key: queue.DefaultKeyAttribute, Value: fmt.Append(nil, "order-", i)},
			{Key: deadletter.AttributeReason, Value: []byte(deadletter.Exhausted)},
		}}
		deadLetters[i].Timestamp = time.Now().Add(-time.Duration(age) * time.Millisecond)
	}
	if err := client.ProduceSync(h.t.Context(), deadLetters...).FirstErr(); err != nil {
		h.t.Fatal(err)
	}
}

func TestKafkaRedriveTracksProgressPastASkippedDeadLetter(t *testing.T) {
	basetest.SkipIfShort(t)
	withCLI(t, func(t *testing.T, h *harness) {
		deadLetters := 500
		if basetest.Long {
			deadLetters = 20_000 // Even at this volume, the progress must fit in the offset commit's metadata.
		}
		h.store = memstore.New()
		client, brokers := openTopics(h, "refunds", "refunds.dead")
		h.produceDeadLetter(client, "stays", deadletter.MalformedBody)
		h.produceDeadLetters(client, deadLetters, 1)
		for range 2 {
			h.exec("redrive -o refund --topic refunds --dead-letters refunds.dead --limit 100000 --yes --brokers "+
				brokers, exitRejected)
			ends, err := kadm.NewClient(client).ListEndOffsets(t.Context(), "refunds")
			if sent := ends["refunds"][0].Offset; err != nil || sent != int64(deadLetters) {
				t.Fatalf("got %d redriven records (%v), want exactly %d", sent, err, deadLetters)
			}
		}
	})
}

func TestKafkaRedriveReportsUnreadDeadLettersAtMemoryLimit(t *testing.T) {
	basetest.SkipIfShort(t)
	withCLI(t, func(t *testing.T, h *harness) {
		client, brokers := openTopics(h, "refunds", "refunds.dead")
		h.produceDeadLetters(client, 5000, 32<<10)
		out := h.exec("redrive -o refund --topic refunds --dead-letters refunds.dead order-4999 --brokers "+brokers,
			exitRejected)
		if !strings.Contains(out, "some dead letters were not read") {
			t.Errorf("got %s, want a warning about the unread dead letters", out)
		}
	})
}

func TestRedriveSkipsDeadLettersFromOtherProgramsByDefault(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		client, brokers := openTopics(h, "refunds", "refunds.dead")
		envelope := &kgo.Record{
			Topic: "refunds.dead", Value: []byte(`{"error":"timeout","original":"e30="}`),
			Headers: []kgo.RecordHeader{{Key: queue.DefaultKeyAttribute, Value: []byte("old")}},
		}
		basetest.Must(t, client.ProduceSync(t.Context(), envelope).FirstErr())
		h.produceDeadLetter(client, "order-1", deadletter.MalformedBody)
		redrive := "redrive " + onKafka + brokers
		onlyOurs := " --invalid --only " + deadletter.MalformedBody
		wantTexts(t, h.exec(redrive+" --yes", exitRejected), "0 to redrive", "another program wrote this", onlyOurs)
		h.exec(redrive+onlyOurs+" --yes", 0)
		h.wantRedriven(client, "order-1")

		h.wantText(redrive+" --invalid --yes", "redrive!", "another program wrote this")
		h.wantRedriven(client, "old")
	})
}

func TestListThatMayBePartialExitsWith3(t *testing.T) {
	withOldTopic(t, func(t *testing.T, o oldTopic) {
		o.produceDeadLetter(o.client, "order-1", deadletter.Exhausted)
		o.exec("dead-letters "+onKafka+o.brokers, 0)
		o.loseLastPartition()
		wantTexts(t, o.exec("dead-letters "+onKafka+o.brokers, exitRejected), "order-1", "may have been missed")
		o.exec("dead-letters order-1 "+onKafka+o.brokers, 0)
	})
}
