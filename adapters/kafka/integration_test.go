//go:build integration

package kafka_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/claimonce/claimonce/adapters/adaptertest"
	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

// server is a real Apache Kafka cluster and an admin client for it.
type server struct {
	clusterConn

	admin *kadm.Client
}

func newServer(t *testing.T) *server {
	t.Helper()
	var d net.Dialer
	x := &server{
		clusterConn: clusterConn{
			addresses(t, "CLAIMONCE_KAFKA_BROKERS"), d.DialContext,
			[]kgo.Opt{kgo.MetadataMinAge(100 * time.Millisecond), kgo.DisableClientMetrics()},
		},
	}
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(x.brokers...)}, x.options...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	x.admin = kadm.NewClient(client)
	return x
}

// protocols returns the client options for each of the two consumer group protocols, with short timeouts.
func protocols() map[string][]kgo.Opt {
	return map[string][]kgo.Opt{
		"classic": {
			kgo.SessionTimeout(2 * time.Second), kgo.HeartbeatInterval(300 * time.Millisecond),
			kgo.RebalanceTimeout(5 * time.Second),
		},
		"consumer": {kgo.ServerSideBalancer(), kgo.RebalanceTimeout(5 * time.Second)},
	}
}

// newConfig creates new topics and returns a configuration that reads them with a new group. It also shortens the
// session timeout on the broker, because the newer group protocol treats that as a group setting rather than a client
// option.
func (s *server) newConfig(t *testing.T, partitions int32, options []kgo.Opt) sourceConfig {
	t.Helper()
	id := rand.Text()
	cfg := sourceConfig{Topic: "work-" + id, Config: kafka.Config{
		Brokers: s.brokers, Group: "g-" + id,
		DeadLetter: "dead-" + id, Retry: "retry-" + id,
		Options: append(append([]kgo.Opt{}, s.options...), options...),
	}}
	// Since Kafka 4.0, a topic rejects timestamps more than an hour ahead by default (KIP-1030).
	anyTimestamp := map[string]*string{"message.timestamp.after.max.ms": new("9223372036854775807")}
	newPartitionedTopic(t, s.admin, cfg.Topic, partitions, anyTimestamp)
	newTopic(t, s.admin, cfg.DeadLetter, nil)
	newTopic(t, s.admin, cfg.Retry, nil)
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r := kmsg.NewIncrementalAlterConfigsRequestResource()
	r.ResourceType, r.ResourceName = kmsg.ConfigResourceTypeGroupConfig, cfg.Group
	for name, v := range map[string]string{
		"consumer.session.timeout.ms": "2000", "consumer.heartbeat.interval.ms": "300",
	} {
		c := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		c.Name, c.Value = name, &v
		r.Configs = append(r.Configs, c)
	}
	req.Resources = append(req.Resources, r)
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(s.brokers...)}, s.options...)...)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if _, err := req.RequestWith(t.Context(), client); err != nil {
		t.Fatal(err)
	}
	s.awaitCoordinator(t, cfg.Group)
	return cfg
}

// awaitCoordinator waits until the group can be joined. A broker that has just started is still loading its groups, and
// Receive reports that as an error. A worker retries it, but the contract tests don't.
func (s *server) awaitCoordinator(t *testing.T, group string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for {
		_, err := s.admin.FetchOffsets(ctx, group)
		if err == nil || errors.Is(err, kerr.GroupIDNotFound) {
			return
		}
		if !backoff.Sleep(ctx, 100*time.Millisecond) {
			t.Fatalf("the coordinator of %s is not ready: %v", group, err)
		}
	}
}

func TestServerContract(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for name, options := range protocols() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x := newServer(t)
			adaptertest.Run(t, adaptertest.Harness{
				New: func(context.Context) (*adaptertest.Queue, error) {
					return x.queue(x.newConfig(t, 1, options)), nil
				},
				VisibilityTimeout: 5 * time.Second, Resolution: time.Second,
				OrderedGroups: true, BinaryBodies: true, EmptyAttributeValues: true, UntypedAttributes: true,
				OffsetBased: true, MaxAttributes: 50, MaxAttributeBytes: 10 << 10,
				MaxRedeliveryAge: week,
			})
		})
	}
}

func serverFixture(t *testing.T, partitions int32, options []kgo.Opt) (*fixture, *server) {
	t.Helper()
	x := newServer(t)
	return newFixtureOn(t, &broker{clusterConn: x.clusterConn}, x.newConfig(t, partitions, options)), x
}

// A real broker accepts a large offset map: the first of 14,000 records is stuck, and two thirds of the rest are
// finished.
func TestServerAcceptsLargeOffsetMap(t *testing.T) {
	t.Parallel()
	x, _ := serverFixture(t, 1, protocols()["classic"])
	x.cfg.Workers = 64
	end := make(chan struct{})
	x.handle = func(ctx context.Context, op *dedupe.Operation, _ *queue.Message) error {
		if id := op.Key().ID; strings.HasSuffix(id, "-0") {
			select {
			case <-end:
			case <-ctx.Done():
			}
		}
		return ctx.Err()
	}
	x.start()
	// Every third record shares the stuck record's key and has to wait, which leaves gaps throughout the finished
	// offsets.
	all := make([]*kgo.Record, 14_000)
	for i := range all {
		key := "stuck"
		if i%3 > 0 {
			key = ""
		}
		all[i] = job(key, "j-"+strconv.Itoa(i), 0)
	}
	x.produce(all...)
	x.await("two thirds are done", time.Minute, func() bool { return len(x.ran()) == 9333 })
	var metadata string
	x.await("the map is committed", time.Minute, func() bool {
		x.withAdmin(func(admin *kadm.Client) {
			offsets, err := admin.FetchOffsets(t.Context(), x.kafka.Group)
			if err != nil {
				t.Fatal(err)
			}
			o, _ := offsets.Lookup(x.kafka.Topic, 0)
			metadata = o.Metadata
		})
		return len(metadata) > 2000
	})
	close(end)
	x.await("all are done", time.Minute, func() bool { return x.committed()[0] == 14_000 })
	x.wantRanOnce(14_000)
}

// Records from an aborted transaction are not processed, and the committed offset advances past them.
func TestServerAbortedRecordsAreNotRun(t *testing.T) {
	t.Parallel()
	x, _ := serverFixture(t, 1, protocols()["classic"])
	x.start()
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(x.brokers...), kgo.TransactionalID(x.kafka.Group)},
		x.options...)...)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for i, outcome := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort, kgo.TryCommit} {
		if err := client.BeginTransaction(); err != nil {
			t.Fatal(err)
		}
		for j := range 3 {
			r := job("k", "t-"+strconv.Itoa(i)+strconv.Itoa(j), 0)
			r.Topic = x.kafka.Topic
			if err := client.ProduceSync(t.Context(), r).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
		if err := client.EndTransaction(t.Context(), outcome); err != nil {
			t.Fatal(err)
		}
	}
	x.await("the offset is past the last record", time.Minute, func() bool { return x.committed()[0] >= 11 })
	x.wantRanOnce(6)
	if ran := x.ran(); ran["t-10"] > 0 {
		t.Errorf("got %v, want no records from the aborted transaction", ran)
	}
}

// A recreated topic has different records at the same offsets. The worker reports that the topic was recreated, and
// processes all of the new records after a restart.
func TestServerRecreatedTopicIsConsumedAfterRestart(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	x, srv := serverFixture(t, 1, protocols()["classic"])
	w := x.start()
	x.produceJobs(0, 50)
	x.await("all jobs are done", time.Minute, func() bool { return x.committed()[0] == 50 })
	topic := x.kafka.Topic
	if _, err := srv.admin.DeleteTopic(t.Context(), topic); err != nil {
		t.Fatal(err)
	}
	newPartitionedTopic(t, srv.admin, topic, 1, nil)
	x.await("the worker reports the recreated topic", 2*time.Minute, func() bool {
		err := w.worker.Health().ReceiveErr
		return errors.Is(err, queue.ErrMisconfigured) && strings.Contains(err.Error(), "restart the worker")
	})
	w.stop()
	x.start()
	x.produce(job("a", "new-1", 0), job("b", "new-2", 0))
	x.await("the new jobs are done", time.Minute, func() bool { return x.committed()[0] == 2 })
	x.wantRanOnce(52)
}

// Check reports each missing permission in turn, as the test grants them one by one.
func TestServerMissingPermissionsAreReported(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	x := newServer(t)
	cfg := x.newConfig(t, 1, nil)
	cfg.Retry = ""
	cfg.Brokers = addresses(t, "CLAIMONCE_KAFKA_SASL_BROKERS")
	cfg.Options = append(cfg.Options, kgo.SASL(plain.Auth{User: "restricted", Pass: "restricted-secret"}.AsMechanism()))
	grant := func(b *kadm.ACLBuilder, ops ...kadm.ACLOperation) {
		t.Helper()
		b = b.Allow("User:restricted").AllowHosts("*").ResourcePatternType(kadm.ACLPatternLiteral).Operations(ops...)
		if _, err := x.admin.CreateACLs(t.Context(), b); err != nil {
			t.Fatal(err)
		}
	}
	work := kadm.NewACLs().Topics(cfg.Topic)
	dead, group := kadm.NewACLs().Topics(cfg.DeadLetter), kadm.NewACLs().Groups(cfg.Group)
	for _, step := range []struct {
		says string
		then func()
	}{
		{"the topic " + cfg.Topic, func() { grant(work, kadm.OpRead) }},
		{"the topic " + cfg.DeadLetter, func() { grant(dead, kadm.OpDescribe) }},
		{"the worker cannot WRITE", func() { grant(dead, kadm.OpWrite) }},
		{"READ on the group " + cfg.Group, func() { grant(group, kadm.OpRead) }},
	} {
		var err error
		for range 50 { // ACL changes take a moment to propagate.
			var src *kafka.Source
			if src, err = cfg.checked(t.Context()); err == nil {
				_ = src.Close(t.Context())
			} else if strings.Contains(err.Error(), step.says) {
				break
			}
			<-time.After(100 * time.Millisecond)
		}
		if !errors.Is(err, queue.ErrMisconfigured) || !strings.Contains(err.Error(), step.says) {
			t.Errorf("got %v, want ErrMisconfigured containing %q", err, step.says)
		}
		step.then()
	}
	var src *kafka.Source
	var err error
	for try := 0; try < 50 && src == nil; try++ {
		if src, err = cfg.checked(t.Context()); err != nil {
			<-time.After(100 * time.Millisecond)
		}
	}
	if src == nil {
		t.Fatalf("got %v after granting all permissions", err)
	}
	_ = src.Close(t.Context())
}

// runKafkaScript runs kafka.sh, the script that manages the test brokers, with the given arguments.
func runKafkaScript(t *testing.T, args ...string) {
	t.Helper()
	script, err := filepath.Abs(filepath.Join("..", "..", "tests", "tools", "kafka", "kafka.sh"))
	if err != nil {
		t.Fatal(err)
	}
	if os.Getenv("CLAIMONCE_KAFKA_DIR") == "" {
		t.Skip("CLAIMONCE_KAFKA_DIR is not set, so the test cannot restart the brokers")
	}
	out, err := exec.CommandContext(t.Context(), "bash", append([]string{script}, args...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", args, err, out)
	}
}

// A broker is killed and restarted while handlers are running. This test is not parallel because all tests share the
// same brokers.
//
//nolint:paralleltest // see above
func TestServerRestartDoesNotLoseOrRepeatWork(t *testing.T) {
	basetest.SkipIfShort(t)
	for name, options := range protocols() {
		t.Run(name, func(t *testing.T) {
			x, _ := serverFixture(t, 4, options)
			x.handle = func(ctx context.Context, _ *dedupe.Operation, _ *queue.Message) error {
				<-time.After(5 * time.Millisecond)
				return ctx.Err()
			}
			x.start()
			x.start()
			for p := range int32(4) {
				x.produceJobs(p, 1500)
			}
			x.await("processing has started", time.Minute, func() bool { return len(x.ran()) > 500 })
			runKafkaScript(t, "kill", "1")
			runKafkaScript(t, "start", "1")
			x.await("all are done", 3*time.Minute, func() bool {
				c := x.committed()
				return c[0] == 1500 && c[1] == 1500 && c[2] == 1500 && c[3] == 1500
			})
			x.wantRanOnce(6000)
		})
	}
}

// During the deploy, the group's members subscribe to different topics. A record from the new topic passes through the
// Retry topic, is dead-lettered, and is then redriven to its original topic.
func TestServerAddsATopicInARollingDeploy(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for name, options := range protocols() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			x, server := serverFixture(t, 2, options)
			more := "more-" + x.kafka.Topic
			newPartitionedTopic(t, server.admin, more, 2, nil)
			topics := make(chan string, 10) // receives m.Topic on each attempt of the job "slow"
			x.handle = func(_ context.Context, op *dedupe.Operation, m *queue.Message) error {
				if op.Key().ID != "slow" {
					return nil
				}
				topics <- m.Topic
				if op.Attempt() == 1 {
					return dedupe.RetryAfter(errors.New("later"), 31*time.Second)
				}
				return dedupe.Permanent(errors.New("no"))
			}
			old := x.start()
			x.produce(job("", "first", 0))
			x.await("the old worker runs", time.Minute, func() bool { return len(x.ran()) == 1 })

			x.kafka.MoreTopics, x.kafka.SkipTombstones = []string{more}, true
			x.start()
			tombstone := &kgo.Record{Key: []byte("ann")}
			x.produceTo(more, tombstone, job("ann", "second", 0), job("", "third", 1), job("bob", "slow", 1))
			x.await("the new topic is read", time.Minute, func() bool { return len(x.ran()) == 3 && len(topics) == 1 })
			old.stop()
			x.await("the retry is dead-lettered", 2*time.Minute, func() bool { return len(x.dead()) == 1 })
			x.wantRanOnce(3)
			if got := []string{<-topics, <-topics}; !slices.Equal(got, []string{more, more}) {
				t.Errorf("got the topics %q, want %s twice", got, more)
			}
			x.redriveOnlyTo(more)
		})
	}
}

// redriveOnlyTo checks that the single dead letter can be redriven to topic, but not to the worker's primary topic.
func (x *fixture) redriveOnlyTo(topic string) {
	x.t.Helper()
	ctx, cancel := context.WithTimeout(x.t.Context(), time.Minute)
	defer cancel()
	dead := kafka.Topic(x.kafka.DeadLetter, kafka.Config{
		Brokers: x.brokers, Options: x.options, Group: x.kafka.Group + "-redrive", DeadLetter: topic,
	})
	defer func() { _ = dead.Close(ctx) }()
	deadLetters, err := dead.Receive(ctx, 1)
	if err != nil {
		x.t.Fatal(err)
	}
	if err := dead.Redrive(ctx, deadLetters[0], x.kafka.Topic); !errors.Is(err, queue.ErrMisconfigured) {
		x.t.Errorf("a redrive to the first topic: got %v, want it rejected", err)
	}
	if err := dead.Redrive(ctx, deadLetters[0], topic); err != nil {
		x.t.Errorf("a redrive to its own topic: %v", err)
	}
}

// A broker with default settings accepts two kinds of batch that the source cannot read: one that is too large when
// decompressed, and one whose zstd window is too large.
func TestServerUnreadableBatchBecomesAStub(t *testing.T) {
	basetest.SkipIfShort(t)
	x, _ := serverFixture(t, 1, nil)
	x.wantUnreadableSkipped(22<<20, kgo.ProducerBatchCompression(kgo.ZstdCompression()))
	x, _ = serverFixture(t, 1, nil)
	x.wantUnreadableSkipped(1000, kgo.WithCompressor(wideWindow{}))
}

// wideWindow writes a valid zstd frame (RFC 8878) that requires a 128 MiB window, as compression level 22 does.
type wideWindow struct{}

// Compress implements [kgo.Compressor] with one run-length block for each run of equal bytes.
func (wideWindow) Compress(_ *bytes.Buffer, src []byte, _ ...kgo.CompressFlag) ([]byte, kgo.CompressionCodecType) {
	out := []byte{0x28, 0xb5, 0x2f, 0xfd, 0, 17 << 3}
	for len(src) > 0 {
		n := byte(1)
		for int(n) < min(len(src), 31) && src[n] == src[0] {
			n++
		}
		out, src = append(out, n<<3|2, 0, 0, src[0]), src[n:]
	}
	return append(out, 1, 0, 0), kgo.CodecZstd
}
