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
	"github.com/claimonce/claimonce/queue"
)

// refuseOffset makes the broker refuse the committed offset of the first partition. A count of -1 means always.
func (x *team) refuseOffset(count int) {
	x.Fault(kfake.Fault{
		Keys: []kmsg.Key{kmsg.OffsetFetch}, Topic: "jobs", Partitions: []int32{0},
		Err: kerr.TopicAuthorizationFailed, Count: count,
	})
}

func TestPartitionResumesAfterAShortRefusalOfItsOffset(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 1)
		x.refuseOffset(3)
		x.jobs(0, 1)
		w := x.start()
		x.await("the record has run", time.Minute, func() bool { return x.committed()[0] == 1 })
		time.Sleep(10 * time.Minute)
		if h := w.worker.Health(); !h.Ready() {
			t.Errorf("got %v and %v, want a worker that is ready", h.ReceiveErr, h.Stalled)
		}
	})
}

func TestPartitionThatStaysWithoutItsOffsetEndsLiveness(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 2)
		x.refuseOffset(-1)
		x.jobs(1, 1)
		w := x.start()
		time.Sleep(4 * time.Minute)
		if h := w.worker.Health(); !h.Live() || x.committed()[1] != 1 {
			t.Errorf("got %v and the commits %v, want the other partition to go on", h.Stalled, x.committed())
		}
		time.Sleep(2 * time.Minute)
		if h := w.worker.Health(); !errors.Is(h.Stalled, kerr.TopicAuthorizationFailed) {
			t.Errorf("got %v, want a stall that names the refusal", h.Stalled)
		}
	})
}

// A new process would meet the same batch, and each restart would interrupt the other partitions.
func TestBatchThatWaitsForItsStubLeavesTheWorkerLive(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 1)
		x.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.Produce}, Topic: "dead", Err: kerr.TopicAuthorizationFailed, Count: -1,
		})
		x.sendBatch(zeros(3, 1000), kgo.WithCompressor(damaged{}))
		w := x.start()
		time.Sleep(6 * time.Minute)
		if h := w.worker.Health(); !h.Live() || h.Ready() {
			t.Errorf("got %v and %v, want a worker that is live, but not ready", h.Stalled, h.ReceiveErr)
		}
	})
}

// A restart would fail while the topic is missing, and would stop the worker's other topics too.
func TestRecreatedTopicEndsLivenessButADeletedOneDoesNot(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 1)
		w := x.start()
		x.jobs(0, 1)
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
			t.Errorf("with the new topic: got %v, want a stall that says why", h.Stalled)
		}
	})
}

func TestThrottledLoginIsNoSetupFault(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newTeam(t, 1, kfake.EnableSASL(), kfake.Superuser("PLAIN", "me", "right"))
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
		checks := map[string]func(context.Context) error{"source": source.Check, "sender": sender.CheckSetup}
		for name, check := range checks {
			if err := check(t.Context()); err == nil || errors.Is(err, queue.ErrSetup) {
				t.Errorf("%s: got %v, want an error that passes", name, err)
			}
		}
		time.Sleep(time.Minute)
		ctx := t.Context()
		if err := errors.Join(source.Check(ctx), source.Close(ctx), sender.Close(ctx)); err != nil {
			t.Errorf("a minute later: %v", err)
		}
	})
}
