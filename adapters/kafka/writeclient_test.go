package kafka_test

import (
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/queue/deadletter"
)

const mskWritePermission = "kafka-cluster:WriteDataIdempotently"

// refuseProducerIDs makes the broker refuse producer ids until grant is called.
func (b *broker) refuseProducerIDs() (grant func()) {
	fault := b.Fault(kfake.Fault{
		Keys: []kmsg.Key{kmsg.InitProducerID}, TopLevel: true, Err: kerr.ClusterAuthorizationFailed, Count: -1,
	})
	return func() { fault.Remove() }
}

func wantProducerIDRefused(t *testing.T, err error) {
	t.Helper()
	if !errors.Is(err, queue.ErrMisconfigured) || !strings.Contains(err.Error(), mskWritePermission) {
		t.Fatalf("got %v, want ErrMisconfigured that names %s", err, mskWritePermission)
	}
}

func TestSenderRecoversAfterProducerIDIsGranted(t *testing.T) {
	t.Parallel()
	withSender(t, func(t *testing.T, x *senderFixture) {
		grant := x.refuseProducerIDs()
		basetest.Must(t, x.CheckAtStartup(t.Context()))
		batch := outboxBatch(outboxMessage("a", "", 0))
		for range 2 {
			wantProducerIDRefused(t, x.Send(t.Context(), batch))
			time.Sleep(time.Minute)
		}
		grant()
		basetest.Must(t, x.Send(t.Context(), batch))
		x.wantSent("a", "body 0")
	})
}

// Each new client opens new connections, and MSK limits the rate of those.
func TestRefusedSendsDoNotEachCreateAClient(t *testing.T) {
	t.Parallel()
	withSender(t, func(t *testing.T, x *senderFixture) {
		var requests atomic.Int32
		x.ControlKey(int16(kmsg.InitProducerID), func(r kmsg.Request) (kmsg.Response, error, bool) {
			x.KeepControl()
			requests.Add(1)
			resp := r.ResponseKind().(*kmsg.InitProducerIDResponse)
			resp.ErrorCode = kerr.ClusterAuthorizationFailed.Code
			return resp, nil, true
		})
		for range 15 {
			wantProducerIDRefused(t, x.Send(t.Context(), outboxBatch(outboxMessage("a", "", 0))))
			time.Sleep(time.Second)
		}
		basetest.WantEqual(t, "requests for a producer id", requests.Load(), 2)
	})
}

func TestClosedSenderDoesNotReplaceARefusedClient(t *testing.T) {
	t.Parallel()
	withSender(t, func(t *testing.T, x *senderFixture) {
		grant := x.refuseProducerIDs()
		batch := outboxBatch(outboxMessage("a", "", 0))
		wantProducerIDRefused(t, x.Send(t.Context(), batch))
		grant()
		basetest.Must(t, x.Close(t.Context()))
		time.Sleep(time.Minute)
		if err := x.Send(t.Context(), batch); err == nil {
			t.Error("got no error from a closed sender")
		}
	})
}

func TestDeadLettersRecoverAfterProducerIDIsGranted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b, err := newBroker(t.Context())
		basetest.Must(t, err)
		defer b.Close()
		_, err = b.send(t.Context(), "work", queue.Message{Body: []byte("x")})
		basetest.Must(t, err)
		grant := b.refuseProducerIDs()
		s, err := b.config().checked(t.Context())
		basetest.Must(t, err)
		defer func() { _ = s.Close(t.Context()) }()
		messages, err := s.Receive(t.Context(), 1)
		basetest.Must(t, err)
		dead := queue.Settlement{Disposition: queue.DeadLettered, Reason: deadletter.Exhausted}
		_, err = s.Settle(t.Context(), messages[0], dead)
		wantProducerIDRefused(t, err)

		grant()
		time.Sleep(time.Minute)
		_, err = s.Settle(t.Context(), messages[0], dead)
		basetest.Must(t, errors.Join(err, s.Check(t.Context())))
	})
}

func TestDeadLettersRecoverAfterOneFailedRequestForAProducerID(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		x := newFixture(t, 1)
		x.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.InitProducerID}, TopLevel: true, Err: kerr.UnknownServerError, Count: 1,
		})
		x.start()
		x.produce(&kgo.Record{Value: []byte("no key")})
		x.await("the record is dead-lettered", 5*time.Minute, func() bool { return x.committed()[0] == 1 })
	})
}

func TestDeniedTopicDoesNotReplaceTheClient(t *testing.T) {
	t.Parallel()
	withSender(t, func(t *testing.T, x *senderFixture) {
		var requests atomic.Int32
		x.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.InitProducerID}, Observe: true, Count: -1,
			When: func(kmsg.Request) bool { return requests.Add(1) > 0 },
		})
		x.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.Produce}, Err: kerr.TopicAuthorizationFailed, Count: -1})
		for range 3 {
			if x.Send(t.Context(), outboxBatch(outboxMessage("a", "", 0))) == nil {
				t.Fatal("got no error for a denied topic")
			}
			time.Sleep(time.Minute)
		}
		basetest.WantEqual(t, "requests for a producer id", requests.Load(), 1)
	})
}

func TestCheckWarnsOnlyIfANeededProducerIDIsRefused(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		prepare func(*broker, *sourceConfig)
		warns   bool
	}{
		"granted": {func(*broker, *sourceConfig) {}, false},
		"refused": {func(b *broker, _ *sourceConfig) { b.refuseProducerIDs() }, true},
		"not needed": {func(b *broker, cfg *sourceConfig) {
			b.refuseProducerIDs()
			cfg.Options = append([]kgo.Opt{kgo.DisableIdempotentWrite()}, cfg.Options...)
		}, false},
		"no response": {func(b *broker, _ *sourceConfig) {
			(&senderFixture{broker: b}).mute(kmsg.InitProducerID)
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				b, err := newBroker(t.Context())
				basetest.Must(t, err)
				defer b.Close()
				var log basetest.SyncBuffer
				cfg := b.config()
				cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
				c.prepare(b, &cfg)
				s := cfg.source()
				basetest.Must(t, errors.Join(s.Check(t.Context()), s.Close(t.Context())))
				if strings.Contains(log.String(), mskWritePermission) != c.warns {
					t.Errorf("got the log %q, want a warning: %t", log.String(), c.warns)
				}
			})
		})
	}
}
