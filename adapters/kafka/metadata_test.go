package kafka_test

import (
	"context"
	"errors"
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// MaxRedeliveryAge queries only the consumed topics, so that claimonce doctor can report it even if the dead-letter
// topic is misconfigured.
func TestRetentionIsKnownWithoutADeadLetterTopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, err := newBroker(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		if err := b.CreateTopic("kept", 1, map[string]string{"retention.ms": "3600000"}); err != nil {
			t.Fatal(err)
		}
		cfg := b.config()
		cfg.Topic, cfg.DeadLetter = "kept", "none"
		s := cfg.source()
		defer func() { _ = s.Close(t.Context()) }()
		if got, err := s.Describe().MaxRedeliveryAge(t.Context()); got != time.Hour || err != nil {
			t.Errorf("got %v, %v, want an hour", got, err)
		}
	})
}

// The default window follows the topic's retention, but old records keep the window that they were written with.
func TestReplayAfterRetentionIncreaseDoesNotRerunOperations(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		retention, replayAfter time.Duration
		deadLetters            int
	}{
		"the record is replayed": {21 * day, 6 * day, 0},
		"the record has expired": {90 * day, 40 * day, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x := newFixture(t, 1)
				x.cfg.Recovery = dedupe.AtMostOnce()
				x.setRetention(3 * day)
				first := x.start()
				x.produceJobs(0, 1)
				atTheEnd := func() bool { return x.committed()[0] == 1 }
				x.await("the job is done", time.Minute, atTheEnd)
				first.stop()

				x.setRetention(c.retention)
				<-time.After(c.replayAfter)
				x.withAdmin(func(admin *kadm.Client) {
					var start kadm.Offsets
					start.AddOffset(x.kafka.Topic, 0, 0, -1)
					if err := admin.CommitAllOffsets(t.Context(), x.kafka.Group, start); err != nil {
						t.Fatal(err)
					}
				})
				x.start()
				x.await("the job is read again", time.Minute, atTheEnd)
				x.wantRanOnce(1)
				dead := x.dead()
				if len(dead) != c.deadLetters {
					t.Errorf("got %d dead letters, want %d", len(dead), c.deadLetters)
				}
				for _, deadLetter := range dead {
					if got := header(deadLetter, deadletter.AttributeReason); got != deadletter.OlderThanWindow {
						t.Errorf("got the reason %q, want %q", got, deadletter.OlderThanWindow)
					}
				}
			})
		})
	}
}

func TestDeadLetterExplainsBackdatedRecordTimestamp(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		record := job("refund", "refund", 0)
		record.Timestamp = time.Now().AddDate(0, -2, 0) // the time of the purchase
		x.produce(record)
		x.startGroupAtBeginning(1)
		x.start()
		x.await("the record is settled", time.Minute, func() bool { return x.committed()[0] == 1 })
		dead := x.dead()
		if len(dead) != 1 {
			t.Fatalf("got %d dead letters, want 1", len(dead))
		}
		for _, want := range []string{"record's timestamp", "LogAppendTime", "CreatedAt"} {
			if got := header(dead[0], deadletter.AttributeDetail); !strings.Contains(got, want) {
				t.Errorf("got the detail %q, want %q in it", got, want)
			}
		}
	})
}

// setRetention sets the retention period of the topic that the workers consume.
func (x *fixture) setRetention(d time.Duration) {
	x.t.Helper()
	x.withAdmin(func(admin *kadm.Client) {
		change := []kadm.AlterConfig{{Name: "retention.ms", Value: new(strconv.FormatInt(d.Milliseconds(), 10))}}
		if _, err := admin.AlterTopicConfigs(x.t.Context(), change, x.kafka.Topic); err != nil {
			x.t.Fatal(err)
		}
	})
}

// A group that has lost its committed offsets rereads the whole topic but does not run any operation twice.
// Reported elsewhere: the group's offsets expired, and the whole topic was read again.
// https://github.com/dpkp/kafka-python/issues/612
func TestLostOffsetsDoNotRerunOperations(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 2)
		w := x.start()
		x.produceJobs(0, 500)
		x.produceJobs(1, 500)
		end := func() bool { c := x.committed(); return c[0] == 500 && c[1] == 500 }
		x.await("all are done", time.Minute, end)
		w.stop()
		x.withAdmin(func(admin *kadm.Client) {
			if _, err := admin.DeleteGroup(t.Context(), "g"); err != nil {
				t.Fatal(err)
			}
		})
		time.Sleep(6 * 24 * time.Hour)
		x.startGroupAtBeginning(2)
		x.start()
		x.await("all records are reread", time.Minute, end)
		x.wantRanOnce(1000)
	})
}

// A dedupe window shorter than the topic's retention is rejected at startup.
func TestWindowMustExceedTopicRetention(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		topic  map[string]string
		window time.Duration
		says   string // expected error text, or "" if the worker should start
	}{
		"longer":       {map[string]string{"retention.ms": "3600000", "segment.ms": "600000"}, 2 * time.Hour, ""},
		"all defaults": {nil, 0, ""},
		"eight days":   {nil, 8 * day, ""},
		"default":      {map[string]string{"retention.ms": "864000000"}, 0, ""}, // ten days
		"shorter": {
			map[string]string{"retention.ms": "864000000"},
			24 * time.Hour,
			"must exceed the longest redelivery of 10 days",
		},
		"unlimited": {map[string]string{"retention.ms": "-1"}, 0, "messages can be redelivered indefinitely"},
		"compacted": {map[string]string{"cleanup.policy": "compact"}, 0, "messages can be redelivered indefinitely"},
		"unlimited segment": {
			map[string]string{"retention.ms": millis(60 * day), "segment.ms": "9223372036854775807"}, 0, "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				b, err := newBroker(ctx)
				if err != nil {
					t.Fatal(err)
				}
				if err := b.CreateTopic("kept", 1, c.topic); err != nil {
					t.Fatal(err)
				}
				cfg := b.config()
				cfg.Topic = "kept"
				src := cfg.source()
				w, err := workertest.NewConsumer("job", src, newMapStore(), consumer.Raw(noopHandler), consumer.Config{
					Recovery: dedupe.AtLeastOnce(), Dedupe: dedupe.Config{Window: c.window},
				})
				if err != nil {
					t.Fatal(err)
				}
				run, stop := context.WithTimeout(ctx, time.Second)
				defer stop()
				err = w.Run(run)
				if c.says == "" && err != nil || c.says != "" &&
					(err == nil || !strings.Contains(err.Error(), c.says) || !errors.Is(err, queue.ErrMisconfigured)) {
					t.Errorf("got %v, want %q", err, c.says)
				}
				_ = src.Close(ctx)
			})
		})
	}
}

func TestConfiguredRetentionDoesNotHideALongerOne(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		setting, value string
		want           time.Duration
	}{
		"compacted": {"cleanup.policy", "compact", queue.Forever},
		"unlimited": {"retention.ms", "-1", queue.Forever},
		"longer":    {"retention.ms", "6048000000", 10 * week},
		"shorter":   {"retention.ms", "3600000", week},
		"denied":    {"retention.ms", "-1", week},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x := newFixture(t, 1)
				basetest.Must(t, x.CreateTopic(name, 1, map[string]string{c.setting: c.value}))
				x.Fault(kfake.Fault{
					Keys: []kmsg.Key{kmsg.DescribeConfigs}, Resource: "denied",
					Err: kerr.TopicAuthorizationFailed, Count: -1,
				})
				x.kafka.Topic, x.kafka.Retention = name, week
				s := x.kafka.source()
				defer func() { _ = s.Close(t.Context()) }()
				if got, err := s.Describe().MaxRedeliveryAge(t.Context()); got != c.want || err != nil {
					t.Errorf("got %v, %v, want %v", got, err, c.want)
				}
				if c.want != queue.Forever {
					x.start() // The default window must be long enough.
					x.produceJobs(0, 1)
					x.await("the job is done", time.Minute, func() bool { return len(x.ran()) == 1 })
				}
			})
		})
	}
}

// Both topics keep records for three days. The configured Retention counts only if the broker does not report that.
func TestRetryTopicIsComparedWithConfiguredRetentionIfNoneIsReported(t *testing.T) {
	t.Parallel()
	for _, denied := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			b, err := newBroker(t.Context())
			basetest.Must(t, err)
			defer b.Close()
			for _, topic := range []string{"orders", "orders.retry"} {
				basetest.Must(t, b.CreateTopic(topic, 1, map[string]string{"retention.ms": "259200000"}))
			}
			if denied {
				b.Fault(kfake.Fault{
					Keys: []kmsg.Key{kmsg.DescribeConfigs}, Resource: "orders",
					Err: kerr.TopicAuthorizationFailed, Count: -1,
				})
			}
			cfg := b.config()
			cfg.Topic, cfg.Retry, cfg.Retention = "orders", "orders.retry", 7*24*time.Hour
			s := cfg.source()
			defer func() { _ = s.Close(t.Context()) }()
			if err := s.Check(t.Context()); errors.Is(err, queue.ErrMisconfigured) != denied {
				t.Errorf("got %v, want ErrMisconfigured: %t", err, denied)
			}
		})
	}
}

func TestCheckWarnsAboutUnreadableConfigAndShortDeadLetterRetention(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, err := newBroker(t.Context())
		basetest.Must(t, err)
		defer b.Close()
		basetest.Must(t, b.CreateTopic("short", 1, map[string]string{"retention.ms": "60000"}))
		b.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.DescribeConfigs}, Resource: "retry", Err: kerr.TopicAuthorizationFailed, Count: -1,
		})
		var log basetest.SyncBuffer
		cfg := b.config()
		cfg.DeadLetter = "short"
		cfg.Retry = "retry"
		cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		s := cfg.source()
		basetest.Must(t, errors.Join(s.Check(t.Context()), s.Check(t.Context()), s.Close(t.Context())))
		for _, want := range []string{`DESCRIBE_CONFIGS on it" topic=retry`, "topic=short retention=1m0s"} {
			if strings.Count(log.String(), want) != 1 {
				t.Errorf("got the log %s, want %q once", log.String(), want)
			}
		}
	})
}
