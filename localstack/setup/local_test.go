package main

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// This test cannot run in parallel because it changes the working directory.
func TestLocalServesKafkaWithItsTopics(t *testing.T) {
	t.Chdir(t.TempDir())
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	output, stdout := io.Pipe()
	ended := make(chan error, 1)
	go func() {
		ended <- run(ctx, strings.Fields("-local -kafka eu,us,dead"), stdout, io.Discard)
		_ = stdout.Close()
	}()
	for lines := bufio.NewScanner(output); !strings.Contains(lines.Text(), "are ready"); {
		if !lines.Scan() {
			t.Fatalf("setup exited before it was ready: %v", <-ended)
		}
	}

	env, err := os.ReadFile(envFile)
	address := regexp.MustCompile(`(?m)^export KAFKA_BROKERS=(127\.0\.0\.1:\d+)$`).FindStringSubmatch(string(env))
	if address == nil {
		t.Fatalf("got %s (%v), want KAFKA_BROKERS on 127.0.0.1", env, err)
	}
	source := kafka.Topic("eu", kafka.Config{
		Brokers: address[1:], Group: "g", DeadLetter: "dead", MoreTopics: []string{"us"},
	})
	if err := source.Check(t.Context()); err != nil {
		t.Errorf("source.Check: %v", err)
	}
	if err := source.Close(t.Context()); err != nil {
		t.Error(err)
	}
	stop()
	if err := <-ended; err != nil {
		t.Errorf("got %v after Ctrl-C, want nil", err)
	}
}

func TestLocalBrokerHidesAnAbortedRecordAheadOfABacklog(t *testing.T) {
	t.Parallel()
	broker, err := serveKafka(options{kafka: "refunds,dead"})
	basetest.Must(t, err)
	defer broker.Close()
	produceTransaction(t, broker.ListenAddrs(), "aborted", 1, kgo.TryAbort)
	produceTransaction(t, broker.ListenAddrs(), "committed", 300, kgo.TryCommit) // 3 MB exceeds a worker's fetch.

	source := kafka.Topic("refunds", kafka.Config{Brokers: broker.ListenAddrs(), Group: "g", DeadLetter: "dead"})
	defer func() { basetest.Must(t, source.Close(t.Context())) }()
	messages, err := source.Receive(t.Context(), 1)
	basetest.Must(t, err)
	basetest.WantEqual(t, "the key of the first record", string(messages[0].RecordKey), "committed")
}

// produceTransaction sends n records of 10 KB to partition 0 of the topic "refunds", each in its own uncompressed
// batch, and then commits or aborts them.
func produceTransaction(t *testing.T, brokers []string, key string, n int, end kgo.TransactionEndTry) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.TransactionalID(key), kgo.ProducerLinger(0),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	basetest.Must(t, err)
	defer client.Close()
	basetest.Must(t, client.BeginTransaction())
	for range n {
		record := &kgo.Record{Topic: "refunds", Key: []byte(key), Value: make([]byte, 10_000)}
		basetest.Must(t, client.ProduceSync(t.Context(), record).FirstErr())
	}
	basetest.Must(t, client.EndTransaction(t.Context(), end))
}

func TestInvalidKafkaFlagsAreRejected(t *testing.T) {
	t.Parallel()
	for args, want := range map[string]string{
		"-kafka orders":               "-kafka needs -local",
		"-local -kafka-port 9092":     "-kafka-port needs -kafka",
		"-local -kafka orders,":       "list of topics",
		"-local -kafka orders.*":      "list of topics",
		"-local -kafka -queue":        "list of topics",
		"-local -kafka orders,orders": "twice",
	} {
		if _, err := parseFlags(strings.Fields(args), io.Discard); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got error %v, want %q", args, err, want)
		}
	}
}

func TestLocalRejectsFlagsThatItWouldIgnore(t *testing.T) {
	t.Parallel()
	for _, args := range []string{
		"-local -endpoint http://other", "-local -region eu-west-1", "-local -topic orders", "-port 4566",
	} {
		_, err := parseFlags(strings.Fields(args), &bytes.Buffer{})
		if err == nil || !strings.Contains(err.Error(), "-local") {
			t.Errorf("%s: got error %v, want one that mentions -local", args, err)
		}
	}
}
