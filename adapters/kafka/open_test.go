package kafka_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/queue"
)

// A broker that is started again, or together with the worker, is waited for. One that stays out is told of.
func TestOpenWaitsForTheBroker(t *testing.T) {
	t.Parallel()
	type closer interface {
		Close(ctx context.Context) error
	}
	for name, open := range map[string]func(context.Context, kafka.Config) (closer, error){
		"source": func(ctx context.Context, c kafka.Config) (closer, error) { return kafka.Open(ctx, c) },
		"sender": func(ctx context.Context, c kafka.Config) (closer, error) {
			return kafka.OpenSender(ctx, kafka.SenderConfig{Brokers: c.Brokers, Options: c.Options})
		},
	} {
		for _, out := range []time.Duration{20 * time.Second, time.Hour} {
			for _, cuts := range []bool{false, true} { // else it refuses connections
				t.Run(fmt.Sprintf("%s, out for %v, cuts %v", name, out, cuts), func(t *testing.T) {
					t.Parallel()
					synctest.Test(t, func(t *testing.T) {
						ctx, cancel := context.WithCancel(t.Context())
						defer cancel()
						b, err := newBroker(ctx)
						if err != nil {
							t.Fatal(err)
						}
						start, cfg := time.Now(), b.config()
						cfg.Options = append(cfg.Options,
							kgo.Dialer(func(ctx context.Context, network, host string) (net.Conn, error) {
								conn, err := b.dial(ctx, network, host)
								if err != nil || time.Since(start) >= out {
									return conn, err
								}
								if err := conn.Close(); err != nil || cuts {
									return conn, err
								}
								return nil, &net.OpError{
									Op: "dial", Err: os.NewSyscallError("connect", syscall.ECONNREFUSED),
								}
							}))
						opened, err := open(ctx, cfg)
						stays := out == time.Hour
						if (err != nil) != stays || errors.Is(err, queue.ErrSetup) || time.Since(start) > time.Minute {
							t.Errorf("got %v after %v", err, time.Since(start))
						}
						if err == nil {
							_ = opened.Close(ctx)
						}
					})
				})
			}
		}
	}
}

// What a broker says that is not ready yet is no wrong set-up, which would end the worker.
func TestCheckOfABrokerThatIsNotReady(t *testing.T) {
	t.Parallel()
	for _, key := range []kmsg.Key{kmsg.Metadata, kmsg.DescribeGroups, kmsg.DescribeConfigs} {
		t.Run(key.Name(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				b, err := newBroker(ctx)
				if err != nil {
					t.Fatal(err)
				}
				src, err := kafka.New(b.config())
				if err != nil {
					t.Fatal(err)
				}
				defer func() { _ = src.Close(ctx) }()
				b.Fault(kfake.Fault{Keys: []kmsg.Key{key}, Err: kerr.RequestTimedOut, Count: -1})
				_, window := src.Describe().MaxRedelivery(ctx)
				for _, err := range []error{src.Check(ctx), window} {
					if errors.Is(err, queue.ErrSetup) {
						t.Errorf("got %v, want what passes", err)
					}
				}
			})
		})
	}
}
