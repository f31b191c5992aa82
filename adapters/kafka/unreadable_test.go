package kafka_test

import (
	"bytes"
	"context"
	"errors"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// smallLimit replaces the default decompression limit of 64 MiB, so that the tests need less data.
const smallLimit = 64 << 10

// sendBatch sends the records as one batch, compressed with gzip unless opts overrides it.
func (x *fixture) sendBatch(records []*kgo.Record, opts ...kgo.Opt) {
	x.t.Helper()
	client, err := kgo.NewClient(append(append([]kgo.Opt{
		kgo.SeedBrokers(x.brokers...), kgo.ManualFlushing(), kgo.UnknownTopicRetries(-1),
		kgo.ProducerBatchMaxBytes(90 << 20), kgo.ProducerBatchCompression(kgo.GzipCompression()),
	}, x.options...), opts...)...)
	if err != nil {
		x.t.Fatal(err)
	}
	defer client.Close()
	sent := kgo.AbortingFirstErrPromise(client)
	for _, r := range records {
		r.Topic = x.kafka.Topic
		client.Produce(x.t.Context(), r, sent.Promise())
	}
	if err := errors.Join(client.Flush(x.t.Context()), sent.Err()); err != nil {
		x.t.Fatal(err)
	}
}

// zeros returns n valid jobs with highly compressible values.
func zeros(n, size int) (all []*kgo.Record) {
	for i := range n {
		r := job("", "zeros-"+strconv.Itoa(i), 0)
		r.Value = make([]byte, size)
		all = append(all, r)
	}
	return all
}

// corruptCompressor writes invalid gzip. The zstd decoder cannot run in fake time, so the integration test covers zstd.
type corruptCompressor struct{}

// Compress implements [kgo.Compressor].
func (corruptCompressor) Compress(*bytes.Buffer, []byte, ...kgo.CompressFlag) ([]byte, kgo.CompressionCodecType) {
	return []byte("this is no gzip"), kgo.CodecGzip
}

// wantUnreadableSkipped sends two unreadable batches of three records, one between valid jobs and one at the end. It
// checks that the worker dead-letters a stub for each batch and moves past it.
func (x *fixture) wantUnreadableSkipped(size int, opts ...kgo.Opt) {
	x.t.Helper()
	x.produce(job("a", "before", 0))
	x.sendBatch(zeros(3, size), opts...)
	x.produce(job("a", "after", 0))
	x.sendBatch(zeros(3, size), opts...)
	w := x.start()
	x.await("the committed offset passes both batches", time.Minute, func() bool { return x.committed()[0] == 8 })
	w.stop()
	x.start()
	x.produce(job("a", "after-restart", 0))
	x.await("the next worker resumes consuming", time.Minute, func() bool { return x.committed()[0] == 9 })
	x.wantRanOnce(3)
	dead := x.dead()
	if len(dead) != 2 {
		x.t.Fatalf("got %d dead letters, want one for each batch", len(dead))
	}
	if r := dead[0]; header(r, deadletter.AttributeStub) != "offsets 1 to 3" ||
		header(r, deadletter.AttributeSource) != x.kafka.Topic+"/0/1" ||
		!strings.Contains(header(r, deadletter.AttributeDetail), "MaxDecompressBatchBytes") {
		x.t.Errorf("got %q, want the offsets and advice", r.Headers)
	}
}

func TestUnreadableBatchBecomesAStub(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.kafka.Options = append(x.kafka.Options, kgo.MaxDecompressBatchBytes(smallLimit))
		x.wantUnreadableSkipped(smallLimit / 2)
	})
	synctest.Test(t, func(t *testing.T) {
		newFixture(t, 1).wantUnreadableSkipped(1000, kgo.WithCompressor(corruptCompressor{}))
	})
}

// An unreadable batch is not skipped until its stub is in the dead-letter topic. Until then, a worker with a higher
// decompression limit can still process all of its records.
func TestUnreadableBatchIsNotSkippedUntilStubIsWritten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		stalls := 0
		x.kafka.Retry, x.kafka.StallAfter, x.kafka.Logger = "retry", 20*time.Second, onStall(func(stall) { stalls++ })
		x.kafka.Options = append(x.kafka.Options, kgo.MaxDecompressBatchBytes(smallLimit))
		x.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.Produce}, Topic: "dead", Err: kerr.TopicAuthorizationFailed, Count: -1,
		})
		x.sendBatch(zeros(3, smallLimit/2))
		x.produceJobs(0, 1)
		w := x.start()
		time.Sleep(90 * time.Second)
		h := w.worker.Health()
		w.stop()
		if h.Ready() || stalls == 0 {
			t.Errorf("got ready %v and %d stalls, want not ready and at least one stall", h.Ready(), stalls)
		}
		x.kafka.Options = x.options
		x.start()
		x.await("all records are processed", time.Minute, func() bool { return x.committed()[0] == 4 })
		x.wantRanOnce(4)
	})
}

// decompressedCounter counts the bytes that a client has decompressed and kept.
type decompressedCounter struct{ atomic.Int64 }

// OnFetchBatchRead implements [kgo.HookFetchBatchRead].
func (u *decompressedCounter) OnFetchBatchRead(_ kgo.BrokerMetadata, _ string, _ int32, m kgo.FetchBatchMetrics) {
	u.Add(int64(m.UncompressedBytes))
}

// One fetch can hold hundreds of batches that each stay just below the limit.
func TestManyLargeBatchesDoNotExhaustMemory(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		var seen decompressedCounter
		x.kafka.Options = append(x.kafka.Options, kgo.MaxDecompressBatchBytes(smallLimit))
		x.kafka.MaxBytes, x.kafka.Hooks = smallLimit, []kgo.Hook{&seen}
		x.handle = func(ctx context.Context, _ *dedupe.Operation, _ *queue.Message) error {
			return blockUntil(ctx, nil, 10*time.Second)
		}
		x.sendBatch(zeros(12, smallLimit-1000), kgo.ProducerBatchMaxBytes(smallLimit))
		x.start()
		time.Sleep(9 * time.Second)
		if got := seen.Load(); got == 0 || got > 5*smallLimit {
			t.Errorf("got %d bytes in memory, want 1 to %d", got, 5*smallLimit)
		}
		x.await("all records are processed", 5*time.Minute, func() bool { return x.committed()[0] == 12 })
		x.wantRanOnce(12)
	})
}

// If the client fails to fetch a partition's committed offset, it reports the error only once and never consumes the
// partition, so Health must keep reporting it.
func TestHealthKeepsReportingFailedOffsetFetch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 2)
		x.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.OffsetFetch}, Topic: "jobs",
			Partitions: []int32{1}, Err: kerr.UnknownServerError, Count: -1,
		})
		w := x.start()
		time.Sleep(2 * time.Minute)
		if h := w.worker.Health(); h.Ready() || !errors.Is(h.ReceiveErr, kerr.UnknownServerError) {
			t.Errorf("got ready %v and %v, want the partition's error", h.Ready(), h.ReceiveErr)
		}
	})
}

// A program that uses the source directly, without a consumer, may ack the placeholder record of an unreadable batch.
func TestAckingUnreadableBatchWritesStub(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.sendBatch(zeros(3, 1000), kgo.WithCompressor(corruptCompressor{}))
		s, err := x.kafka.checked(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		got, err := s.Receive(t.Context(), 1)
		if err == nil {
			err = s.Ack(t.Context(), got[0])
		}
		if err = errors.Join(err, s.Close(t.Context())); err != nil || len(x.dead()) != 1 || x.committed()[0] != 3 {
			t.Errorf("got %v, %d dead letters and committed offset %d, want one stub and offset 3",
				err, len(x.dead()), x.committed()[0])
		}
	})
}
