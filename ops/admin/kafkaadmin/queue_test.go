package kafkaadmin_test

import (
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/ops/admin/kafkaadmin"
	"github.com/claimonce/claimonce/queue"
)

func TestMalformedBrokerIsRejectedWithoutQuotingIt(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"ann:secret@localhost:1", "SASL_SSL://localhost:1"} {
		cfg := kafka.Config{Brokers: []string{address}, DeadLetter: "dead"}
		_, err := kafkaadmin.Queue{Topic: "work", Config: cfg}.Depth(t.Context())
		if !errors.Is(err, queue.ErrMisconfigured) || strings.Contains(err.Error(), "secret") {
			t.Errorf("got %v, want ErrMisconfigured without the password", err)
		}
	}
}

// With a worker's small fetches, a poll could end while it is still skipping dead letters that were already handled.
func TestDeadLettersAreReadInLargeFetches(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		options []kgo.Opt
		want    int32
	}{
		"by default":     {nil, 16 << 20},
		"with an option": {[]kgo.Opt{kgo.FetchMaxBytes(4 << 20)}, 4 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				cluster, cfg := clusterWithDeadLetter(t)
				cfg.Options = append(cfg.Options, c.options...)
				var requested atomic.Int32
				cluster.ControlKey(kmsg.Fetch.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
					requested.Store(r.(*kmsg.FetchRequest).MaxBytes)
					return nil, nil, false
				})
				redriver, err := kafkaadmin.Queue{Topic: "work", Config: cfg}.OpenRedriver(t.Context())
				basetest.Must(t, err)
				_, err = redriver.DeadLetters.Receive(t.Context(), 1)
				basetest.WantEqual(t, "the fetch size", requested.Load(), c.want)
				basetest.Must(t, errors.Join(err, redriver.DeadLetters.Close(t.Context())))
			})
		})
	}
}

// clusterWithDeadLetter starts a fake cluster on an in-memory network, and returns the settings for connecting to it.
func clusterWithDeadLetter(t *testing.T) (*kfake.Cluster, kafka.Config) {
	t.Helper()
	var network kfake.VirtualNetwork
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.Ports(9092), kfake.ListenFn(network.Listen),
		kfake.SeedTopics(1, "work", "dead"))
	basetest.Must(t, err)
	t.Cleanup(cluster.Close)
	options := []kgo.Opt{kgo.Dialer(network.DialContext), kgo.DisableClientMetrics()}
	producer, err := kgo.NewClient(append(options, kgo.SeedBrokers(cluster.ListenAddrs()...))...)
	basetest.Must(t, err)
	defer producer.Close()
	basetest.Must(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "dead"}).FirstErr())
	return cluster, kafka.Config{
		Brokers: cluster.ListenAddrs(), DeadLetter: "dead", Options: options, Logger: slog.New(slog.DiscardHandler),
	}
}
