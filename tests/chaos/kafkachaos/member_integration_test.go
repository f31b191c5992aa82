//go:build integration

package kafkachaos_test

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"os/signal"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store/dynamo"
)

// These environment variables and settings configure a group member.
const (
	envProtocol = "KAFKACHAOS_MEMBER" // the group's protocol
	envBrokers  = "KAFKACHAOS_BROKERS"
	envName     = "KAFKACHAOS_NAME" // name of the consumer group and the topic
	envBank     = "KAFKACHAOS_BANK"
	table       = "chaos"
	lease       = 15 * time.Second // longer than any pause, so that a live worker never loses its claim
)

// TestMain runs a worker instead of the tests if the binary was started as a group member.
func TestMain(m *testing.M) {
	protocol := os.Getenv(envProtocol)
	if protocol == "" {
		os.Exit(m.Run())
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	if err := runMember(ctx, protocol); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1) //nolint:gocritic // the deferred call is not needed on exit
	}
}

func runMember(ctx context.Context, protocol string) error {
	name := os.Getenv(envName)
	cfg := kafka.Config{
		Brokers: strings.Split(os.Getenv(envBrokers), ","), Group: name,
		DeadLetter: name + ".dead",
		Options:    []kgo.Opt{kgo.RebalanceTimeout(5 * time.Second)},
		Logger:     slog.New(slog.NewTextHandler(os.Stderr, nil)),
	}
	if protocol == "consumer" {
		cfg.Options = append(cfg.Options, kgo.ServerSideBalancer())
	} else {
		cfg.Options = append(cfg.Options, kgo.SessionTimeout(2*time.Second),
			kgo.HeartbeatInterval(300*time.Millisecond))
	}
	src := kafka.Topic(name, cfg)
	w, err := consumer.New(consumer.Config{
		Operation: "chaos", Source: src, Store: dynamo.Table(table), Handler: consumer.Raw(pay),
		Recovery: dedupe.SameKey(dedupe.Forever), Logger: cfg.Logger,
		Dedupe: dedupe.Config{Lease: lease},
	})
	if err != nil {
		return err
	}
	return w.Run(ctx)
}

func pay(ctx context.Context, op *dedupe.Operation, _ *queue.Message) (dedupe.Result, error) {
	_, err := dedupe.Step(ctx, op, "pay", func(ctx context.Context, key string) (string, error) {
		return "paid", callBank(ctx, op, key)
	})
	return dedupe.Result{}, err
}

// callBank notifies the bank that a payment is starting, then makes the payment.
func callBank(ctx context.Context, op *dedupe.Operation, key string) error {
	for _, path := range []string{"/begin", "/pay"} {
		q := url.Values{"id": {op.Key().ID}, "key": {key}, "process": {strconv.Itoa(os.Getpid())}}
		req, err := http.NewRequestWithContext(context.WithoutCancel(ctx),
			http.MethodPost, os.Getenv(envBank)+path+"?"+q.Encode(), nil)
		if err != nil {
			return err
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err
		}
		_ = resp.Body.Close()
		<-time.After(20 * time.Millisecond)
	}
	return nil
}
