package kafka_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

// Restarting a worker does not help if the broker is failing or the worker is legitimately waiting. The liveness check
// must therefore keep passing, even if one of these conditions lasts half an hour.
func TestWorkerStaysLiveDuringBrokerFailuresAndLongWaits(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	group := []kmsg.Key{kmsg.Heartbeat, kmsg.JoinGroup, kmsg.SyncGroup, kmsg.FindCoordinator}
	for name, begins := range map[string]func(*fixture, *member){
		"network is down":     func(_ *fixture, m *member) { m.cable.Cut() },
		"fetches hang":        func(x *fixture, _ *member) { x.mute(kmsg.Fetch) },
		"group requests hang": func(x *fixture, _ *member) { x.mute(group...) },
		"all requests hang": func(x *fixture, _ *member) {
			x.mute(append(group, kmsg.Fetch, kmsg.Metadata, kmsg.OffsetCommit, kmsg.ApiVersions)...)
		},
		"more workers than partitions": func(x *fixture, _ *member) { x.start() },
		"long-running handlers": func(x *fixture, _ *member) {
			x.handle = func(ctx context.Context, _ *dedupe.Operation, _ *queue.Message) error {
				return blockUntil(ctx, nil, 40*time.Minute)
			}
			x.produceJobs(0, 100)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x := newFixture(t, 1)
				w := x.start()
				x.produceJobs(0, 10)
				x.await("the first jobs are done", time.Minute, func() bool { return x.committed()[0] == 10 })
				begins(x, w)
				for minute := range 30 {
					time.Sleep(time.Minute)
					for _, m := range x.members {
						if h := m.worker.Health(); !h.Live() {
							t.Fatalf("minute %d: %v", minute, h.Stalled)
						}
					}
				}
			})
		})
	}
}

// A worker stays unready for as long as one of its partitions is unreadable, even though fetches from the others
// succeed.
func TestUnreadablePartitionKeepsWorkerUnready(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 2)
		w := x.start()
		x.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.Fetch}, Topic: "jobs", Partitions: []int32{1},
			Err: kerr.TopicAuthorizationFailed, Count: -1,
		})
		time.Sleep(time.Minute)
		for second := range 600 {
			time.Sleep(time.Second)
			if h := w.worker.Health(); h.Ready() || !errors.Is(h.ReceiveErr, kerr.TopicAuthorizationFailed) {
				t.Fatalf("after %d s: ready %v, %v; want an unready worker that reports the partition's error",
					second, h.Ready(), h.ReceiveErr)
			}
		}
	})
}

// LastPoll must include a monotonic clock reading, because times without one are compared by the wall clock. If the
// system clock were then set back, the latest poll would appear older than earlier ones, and an idle worker would be
// considered stalled and be killed.
func TestLastPollUsesMonotonicClock(t *testing.T) {
	t.Parallel()
	b, err := newBroker(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	s, err := b.config().checked(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Close(t.Context()) }()
	if _, err := b.send(t.Context(), "work", queue.Message{Body: []byte("x")}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Receive(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	if at := s.Describe().LastPoll(); !strings.Contains(at.String(), " m=") {
		t.Errorf("LastPoll returned %v, which has no monotonic reading", at)
	}
}

// A restarted worker would hit the same corrupt batch, and each restart would interrupt the other partitions.
func TestWorkerStaysLiveWhenCorruptBatchCannotBeDeadLettered(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.Produce}, Topic: "dead", Err: kerr.TopicAuthorizationFailed, Count: -1,
		})
		x.sendBatch(zeros(3, 1000), kgo.WithCompressor(corruptCompressor{}))
		w := x.start()
		time.Sleep(6 * time.Minute)
		if h := w.worker.Health(); !h.Live() || h.Ready() {
			t.Errorf("got %v and %v, want a worker that is live, but not ready", h.Stalled, h.ReceiveErr)
		}
	})
}

// A restart would fail while the topic is missing, and would stop the worker's other topics too.
func TestLivenessFailsForRecreatedButNotDeletedTopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		w := x.start()
		x.produceJobs(0, 1)
		x.await("the record has run", time.Minute, func() bool { return x.committed()[0] == 1 })
		if err := x.DeleteTopic("jobs"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(7 * time.Minute)
		if h := w.worker.Health(); !h.Live() {
			t.Errorf("without the topic: got %v, want a live worker", h.Stalled)
		}
		if err := x.CreateTopic("jobs", 1, nil); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * time.Minute)
		if h := w.worker.Health(); h.Live() || !strings.Contains(h.Stalled.Error(), "recreated") {
			t.Errorf("with the new topic: got %v, want a stall error about the recreated topic", h.Stalled)
		}
	})
}

func TestThrottledLoginIsNotAConfigurationError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1, kfake.EnableSASL(), kfake.Superuser("PLAIN", "me", "right"))
		x.kafka.Options = append(x.kafka.Options, kgo.SASL(plain.Auth{User: "me", Pass: "right"}.AsMechanism()))
		end := time.Now().Add(time.Minute)
		x.ControlKey(int16(kmsg.SASLAuthenticate), func(r kmsg.Request) (kmsg.Response, error, bool) {
			x.KeepControl()
			resp := r.ResponseKind().(*kmsg.SASLAuthenticateResponse)
			resp.ErrorCode, resp.ErrorMessage = kerr.SaslAuthenticationFailed.Code, new("[1a]: Too many connects")
			return resp, nil, time.Now().Before(end)
		})
		source := x.kafka.source()
		sender := kafka.NewSender(kafka.SenderConfig{Brokers: x.brokers, Options: x.kafka.Options})
		checks := map[string]func(context.Context) error{"source": source.Check, "sender": sender.CheckAtStartup}
		for name, check := range checks {
			if err := check(t.Context()); err == nil || errors.Is(err, queue.ErrMisconfigured) {
				t.Errorf("%s: got %v, want a transient error", name, err)
			}
		}
		time.Sleep(time.Minute)
		ctx := t.Context()
		if err := errors.Join(source.Check(ctx), source.Close(ctx), sender.Close(ctx)); err != nil {
			t.Errorf("a minute later: %v", err)
		}
	})
}

// A partition's lag stays up to date even if its records are fetched long before they are processed.
func TestSlowWorkerKeepsEndOffsetUpToDate(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.handle = func(ctx context.Context, _ *dedupe.Operation, _ *queue.Message) error {
			return blockUntil(ctx, nil, time.Second)
		}
		w := x.start()
		x.produceJobs(0, 10_000)
		time.Sleep(30 * time.Second)
		x.produceJobs(0, 10_000)
		time.Sleep(30 * time.Second)
		if p := w.source.Partitions()[0]; p.End != 20_000 {
			t.Errorf("got %+v, want an end offset of 20000", p)
		}
	})
}

// mute makes the broker accept requests of the given types but never respond, for the rest of the test.
func (b *broker) mute(keys ...kmsg.Key) {
	for _, key := range keys {
		b.ControlKey(int16(key), func(kmsg.Request) (kmsg.Response, error, bool) {
			b.KeepControl()
			return nil, nil, true
		})
	}
}

// A broker that accepts requests but never responds must not block records with other keys or prevent the worker from
// shutting down.
func TestUnresponsiveBrokerDoesNotBlockOtherKeysOrShutdown(t *testing.T) {
	t.Parallel()
	for name, keys := range map[string][]kmsg.Key{
		"produce": {kmsg.Produce}, "commit": {kmsg.OffsetCommit},
		"all group requests": {kmsg.OffsetCommit, kmsg.Heartbeat, kmsg.LeaveGroup, kmsg.JoinGroup},
		"all": {
			kmsg.Produce, kmsg.OffsetCommit, kmsg.Heartbeat, kmsg.LeaveGroup,
			kmsg.JoinGroup, kmsg.Fetch, kmsg.Metadata, kmsg.FindCoordinator,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				x := newFixture(t, 1)
				w := x.start()
				x.produceJobs(0, 10)
				x.await("the first jobs are done", time.Minute, func() bool { return x.committed()[0] == 10 })
				bad := job("b", "bad", 0)
				bad.Headers = nil
				x.produce(bad, job("c", "good", 0))
				x.mute(keys...)
				x.await("the other key is done", time.Minute, func() bool {
					return x.ran()["good"] == 1 || name == "all"
				})
				start := time.Now()
				w.stop()
				if took := time.Since(start); took > 35*time.Second {
					t.Errorf("the worker took %v to shut down, want at most 35 s", took)
				}
			})
		})
	}
}

// Draining uses up most of the shutdown timeout, so the final commit must give up sooner than usual.
func TestShutdownSucceedsAfterLongDrainWithUnresponsiveBroker(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x, free := newFixture(t, 2), make(chan struct{})
		x.handle = func(_ context.Context, op *dedupe.Operation, _ *queue.Message) error {
			if op.Key().ID == "p1-0" {
				<-free
			}
			return nil
		}
		w := x.start()
		x.produceJobs(1, 1)
		time.Sleep(time.Minute)
		x.mute(kmsg.OffsetCommit, kmsg.Heartbeat, kmsg.LeaveGroup)
		x.produceJobs(0, 10)
		time.Sleep(time.Second)
		w.cancel()
		<-w.over // The test fails if Run returns an error.
		close(free)
		time.Sleep(time.Minute)
	})
}

// A stalled partition is logged at regular intervals until its offset advances.
func TestStalledPartitionIsLoggedUntilItAdvances(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 2)
		var told []stall
		x.kafka.Logger = onStall(func(p stall) { told = append(told, p) })
		free := make(chan struct{})
		x.handle = func(ctx context.Context, op *dedupe.Operation, _ *queue.Message) error {
			if op.Key().ID == "p1-3" {
				return blockUntil(ctx, free, time.Hour)
			}
			return nil
		}
		w := x.start()
		x.produceJobs(0, 10)
		x.produceJobs(1, 10)
		time.Sleep(10*time.Minute + 5*time.Second)
		close(free)
		time.Sleep(11 * time.Minute)
		w.stop() // Stop the worker so that nothing more is logged.
		if len(told) != 2 || told[0].Topic != "jobs" || told[0].Partition != 1 ||
			told[0].Position != 3 || told[0].Open != 1 {
			t.Errorf("got %+v, want two stall warnings for partition 1 at offset 3", told)
		}
	})
}

// Dead-lettering keeps working after the dead-letter topic is deleted and recreated.
func TestDeadLetterTopicCanBeRecreated(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.start()
		for i := range int64(2) {
			bad := job("b", "bad", 0)
			bad.Headers = nil
			x.produce(bad)
			x.await("the record is dead-lettered", 5*time.Minute, func() bool {
				return x.committed()[0] == i+1 && x.PartitionInfo("dead", 0).HighWatermark == 1
			})
			if err := errors.Join(x.DeleteTopic("dead"), x.CreateTopic("dead", 1, nil)); err != nil {
				t.Fatal(err)
			}
		}
	})
}

// A consumer that is backing off after a failed Receive does not count as paused, so a stalled partition is still
// logged while another partition is unreadable.
func TestStallIsLoggedWhileAnotherPartitionIsUnreadable(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 2)
		told := 0
		x.kafka.Logger = onStall(func(stall) { told++ })
		x.handle = func(context.Context, *dedupe.Operation, *queue.Message) error {
			return dedupe.RetryAfter(errors.New("later"), 3*time.Hour)
		}
		w := x.start()
		x.produceJobs(0, 1)
		time.Sleep(10 * time.Second)
		x.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.Fetch}, Topic: "jobs", Partitions: []int32{1},
			Err: kerr.TopicAuthorizationFailed, Count: -1,
		})
		time.Sleep(31 * time.Minute)
		w.stop() // Stop the worker so that nothing more is logged.
		if told < 5 {
			t.Errorf("got %d stall warnings in half an hour, want one every 5 minutes", told)
		}
	})
}
