//go:build unix

package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

var metricsFile = flag.String("metrics", "", "save the worker's metrics in this `file`, for promtool")

func TestWorker(t *testing.T) {
	slog.SetDefault(slog.New(slog.NewTextHandler(t.Output(), nil)))
	defer slog.SetDefault(slog.New(slog.DiscardHandler))
	registry := prometheus.NewRegistry() // With -count, the default registry would retain the previous run's metrics.
	prometheus.DefaultRegisterer, prometheus.DefaultGatherer = registry, registry
	startTable(t)
	startKafka(t, "nobody", "slow")
	traced := startCollector(t, "550 no such user")
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer func() { _ = listener.Close() }()
	url := "http://" + listener.Addr().String()

	started, finish, ended := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	var finished atomic.Bool
	go func() {
		ended <- run(listener, func(ctx context.Context, e Email) error {
			if e.To == "nobody" {
				return dedupe.Permanent(errors.New("550 no such user"))
			}
			close(started)
			<-finish
			finished.Store(ctx.Err() == nil)
			return nil
		})
	}()
	await(t, url+"/readyz", http.StatusOK, "ok")
	metrics := await(t, url+"/metrics", http.StatusOK,
		`claimonce_dead_letters_total{claimonce_operation="welcome-mail",claimonce_reason="permanent"} 1`,
		`claimonce_up{claimonce_component="store",claimonce_operation="welcome-mail",`+
			`messaging_destination_name="mail"} 1`,
		"messaging_process_duration_seconds_count{", "claimonce_partition_lag{")
	if *metricsFile != "" {
		must(t, os.WriteFile(*metricsFile, metrics, 0o600))
	}

	<-started
	must(t, syscall.Kill(os.Getpid(), syscall.SIGTERM))
	await(t, url+"/readyz", http.StatusServiceUnavailable)
	await(t, url+"/livez", http.StatusOK)
	close(finish)
	must(t, <-ended)
	if !finished.Load() {
		t.Error("SIGTERM interrupted the running handler")
	}
	if !traced.Load() {
		t.Error("the collector did not receive a span with the handler's error")
	}
}

func TestGracePeriodCoversWorstCaseShutdown(t *testing.T) {
	manifest, err := os.ReadFile("worker.yaml")
	must(t, err)
	_, rest, _ := strings.Cut(string(manifest), "terminationGracePeriodSeconds:")
	var seconds int
	_, err = fmt.Sscan(rest, &seconds)
	must(t, err)
	longestRun := max(28*time.Second, drainTimeout+13*time.Second) // the shutdown limit documented on Consumer.Run
	if got, want := time.Duration(seconds)*time.Second, longestRun+flushTimeout; got < want {
		t.Errorf("got a grace period of %v, want at least %v", got, want)
	}
}

func startTable(t *testing.T) {
	server := httptest.NewServer(awstest.New())
	t.Cleanup(server.Close)
	for _, variable := range os.Environ() { // The developer's AWS settings could point to another server.
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	for name, value := range map[string]string{
		"AWS_CONFIG_FILE": os.DevNull, "AWS_SHARED_CREDENTIALS_FILE": os.DevNull,
		"AWS_ENDPOINT_URL_DYNAMODB": server.URL, "AWS_REGION": "us-east-1",
		"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test",
	} {
		t.Setenv(name, value)
	}
	env, err := config.LoadDefaultConfig(t.Context())
	must(t, err)
	_, err = dynamo.Setup(t.Context(), dynamodb.NewFromConfig(env), "claimonce")
	must(t, err)
}

// startKafka starts a broker and produces one message for each recipient.
func startKafka(t *testing.T, recipients ...string) {
	broker, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "mail", "mail-dlq"))
	must(t, err)
	t.Cleanup(broker.Close)
	t.Setenv("KAFKA_BROKERS", broker.ListenAddrs()[0])
	producer, err := kgo.NewClient(kgo.SeedBrokers(broker.ListenAddrs()...))
	must(t, err)
	defer producer.Close()
	for _, to := range recipients {
		must(t, producer.ProduceSync(t.Context(), &kgo.Record{
			Topic: "mail", Value: fmt.Appendf(nil, `{"to":%q}`, to),
			Headers: []kgo.RecordHeader{{Key: "Idempotency-Key", Value: []byte("welcome-" + to)}},
		}).FirstErr())
	}
}

// startCollector starts a fake OTLP collector and returns a flag that is set when a span containing text arrives. A
// substring search is enough because Protobuf encodes strings verbatim.
func startCollector(t *testing.T, text string) *atomic.Bool {
	var seen atomic.Bool
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); r.URL.Path == "/v1/traces" && strings.Contains(string(body), text) {
			seen.Store(true)
		}
	}))
	t.Cleanup(server.Close)
	t.Setenv("OTEL_EXPORTER_OTLP_ENDPOINT", server.URL)
	return &seen
}

// await polls url until the response has the given status and contains every string in texts, then returns its body.
func await(t *testing.T, url string, status int, texts ...string) []byte {
	t.Helper()
	client := http.Client{Timeout: time.Minute}
	for deadline := time.Now().Add(time.Minute); ; <-time.After(10 * time.Millisecond) {
		resp, err := client.Get(url)
		must(t, err)
		body, err := io.ReadAll(resp.Body)
		must(t, errors.Join(err, resp.Body.Close()))
		lacks := func(text string) bool { return !strings.Contains(string(body), text) }
		if resp.StatusCode == status && !slices.ContainsFunc(texts, lacks) {
			return body
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s: got %s %s, want %d with %q", url, resp.Status, body, status, texts)
		}
	}
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
