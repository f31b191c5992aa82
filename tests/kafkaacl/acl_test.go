//go:build integration

package kafkaacl_test

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/cookiejar"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/kafka"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/subprocess"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

const (
	exitFailed     = 1
	exitIncomplete = 3
)

// One refund passes through the retry topic and the dead-letter topic, and is paid after a redrive. A request
// that reuses its key is then discarded.
func TestDocumentedACLsAreSufficient(t *testing.T) {
	s := newFixture(t)
	s.startWorker()
	s.run("operator", "send order-1 {}", 0)
	s.awaitRecords(s.retries, 1)
	s.await("the group has an offset on the retry topic", func() bool {
		commits, _ := s.admin.FetchOffsets(t.Context(), s.group)
		return len(commits[s.retries]) > 0
	})
	s.run("viewer", "doctor --group "+s.group, 0, "a lag of 1 in the topic "+s.retries)
	s.awaitRecords(s.deadLetters, 1)

	for user, flags := range map[string]string{"worker": " --as-worker --sample", "viewer": "", "operator": ""} {
		out := s.run(user, "doctor --group "+s.group+flags, 0, "the topic "+s.deadLetters, "the group "+s.group)
		wantAbsent(t, out, "not checked", "no offsets")
	}
	s.run("worker", "doctor --as-worker", 0, "(--group)")
	s.run("worker", "doctor --as-worker --group other", exitFailed, "READ on the group other")
	s.run("worker", "dead-letters", exitFailed, "grant this user READ on the topic "+s.deadLetters)
	s.run("viewer", "dead-letters --redrive-group other", exitFailed, "and the group other")
	s.run("viewer", "dead-letters", 0, "order-1", "1 to redrive")
	s.run("viewer", "redrive --yes", exitFailed, "grant this user WRITE on the topic "+s.topic)

	s.pollInConsole("viewer", func() {})
	s.pollInConsole("operator", func() { s.run("viewer", "dead-letters", exitIncomplete, "read 0 of about 1") })

	s.providerIsUp.Store(true)
	s.run("operator", "redrive --yes", 0, "redriven to "+s.topic+": 1")
	s.await("the refund is paid", func() bool { return s.payments.Load() > 0 })
	s.run("operator", "send order-1 {\"changed\":true}", 0)
	s.awaitRecords(s.deadLetters, 2)
	s.run("operator", "discard order-1 --force --yes", 0, "discarded: 1")
	s.run("operator", "dead-letters", 0, "no dead letters found")
	basetest.WantEqual(t, "payments", s.payments.Load(), 1)
	wantAbsent(t, s.log.String(), "AUTHORIZATION", "DESCRIBE_CONFIGS")
}

// A fixture adds a DynamoDB table, a worker and the compiled CLI to a Kafka cluster.
type fixture struct {
	*cluster

	program      string
	log          basetest.SyncBuffer
	providerIsUp atomic.Bool
	payments     atomic.Int64
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	return newFixtureOn(t, newCluster(t))
}

func newFixtureOn(t *testing.T, c *cluster) *fixture {
	t.Helper()
	s := &fixture{cluster: c, program: filepath.Join(t.TempDir(), "claimonce")}
	mustRun(t, "go", "-C", "../../cmd/claimonce", "build", "-o", s.program)
	aws := httptest.NewServer(awstest.New())
	t.Cleanup(aws.Close)
	basetest.SetIsolatedAWSEnv(t, map[string]string{
		"AWS_ENDPOINT_URL": aws.URL, "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test",
	})
	t.Setenv("CLAIMONCE_KAFKA_PASSWORD", password)
	t.Setenv("XDG_STATE_HOME", t.TempDir())
	mustRun(t, s.program, "table", "create")

	// Install a SIGHUP handler so that, under nohup, child processes do not start with the signal ignored.
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	t.Cleanup(func() { signal.Stop(hangups) })
	return s
}

func mustRun(t *testing.T, program string, args ...string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %s: %v\n%s", program, args, err, out)
	}
}

func (s *fixture) startWorker() {
	const longEnoughForRetryTopic = 65 * time.Second
	worker, err := consumer.New(consumer.Config{
		Operation: "refund", Source: kafka.Topic(s.topic, s.workerConfig()), Store: dynamo.Table("claimonce"),
		Handler: consumer.Job(s.refund), Recovery: dedupe.AtLeastOnce(), Dedupe: dedupe.Config{MaxAttempts: 2},
		Backoff: longEnoughForRetryTopic,
		Logger:  slog.New(slog.NewTextHandler(io.MultiWriter(&s.log, s.t.Output()), nil)),
	})
	basetest.Must(s.t, err)
	basetest.Must(s.t, worker.Check(s.t.Context()))
	var running sync.WaitGroup
	s.t.Cleanup(running.Wait)
	running.Go(func() {
		if err := worker.Run(s.t.Context()); err != nil {
			s.t.Errorf("the worker failed: %v", err)
		}
	})
}

func (s *fixture) refund(context.Context, any) error {
	if !s.providerIsUp.Load() {
		return errors.New("the provider is down")
	}
	s.payments.Add(1)
	return nil
}

func (s *fixture) command(user, line string) *exec.Cmd {
	args := slices.Concat(strings.Fields(line), loginFlags(user), []string{"--topic", s.topic})
	switch args[0] {
	case "start-group":
	case "send":
		args = append(args, "-o", "refund")
	default:
		args = append(args, "-o", "refund", "--dead-letters", s.deadLetters)
	}
	return exec.CommandContext(s.t.Context(), s.program, args...)
}

func (s *fixture) run(user, line string, wantCode int, wantTexts ...string) string {
	s.t.Helper()
	cmd := s.command(user, line)
	out, err := cmd.CombinedOutput()
	s.t.Logf("%s$ claimonce %s\n%s", user, line, out)
	if cmd.ProcessState.ExitCode() != wantCode {
		s.t.Errorf("got %v, want exit code %d", err, wantCode)
	}
	wantPresent(s.t, string(out), wantTexts...)
	wantAbsent(s.t, string(out), password)
	return string(out)
}

// pollInConsole polls for the dead letter in the console and calls meanwhile while the console holds it. It then sends
// the console SIGHUP, which must release the dead letter.
func (s *fixture) pollInConsole(user string, meanwhile func()) {
	s.t.Helper()
	console := subprocess.StartInTest(s.t, s.command(user, "console --decide --group "+s.group))
	signIn, err := console.ReadLine()
	basetest.Must(s.t, err)
	home, _, _ := strings.Cut(signIn, "?")
	jar, err := cookiejar.New(nil)
	basetest.Must(s.t, err)
	browser := &http.Client{Jar: jar}
	wantAbsent(s.t, s.request(browser, http.MethodGet, signIn, ""), "AUTHORIZATION")
	page := s.request(browser, http.MethodPost, home+"poll", "queue=refund")
	wantPresent(s.t, page, "order-1")
	wantAbsent(s.t, page, "AUTHORIZATION")
	meanwhile()
	basetest.Must(s.t, console.Signal(syscall.SIGHUP))
	basetest.Must(s.t, console.Wait())
}

func (s *fixture) request(browser *http.Client, method, url, form string) string {
	s.t.Helper()
	req, err := http.NewRequestWithContext(s.t.Context(), method, url, strings.NewReader(form))
	basetest.Must(s.t, err)
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	resp, err := browser.Do(req)
	basetest.Must(s.t, err)
	page, err := io.ReadAll(resp.Body)
	basetest.Must(s.t, errors.Join(err, resp.Body.Close()))
	basetest.WantEqual(s.t, "the status of "+url, resp.StatusCode, http.StatusOK)
	return string(page)
}

func wantPresent(t *testing.T, got string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if !strings.Contains(got, text) {
			t.Errorf("got %s, want it to contain %q", got, text)
		}
	}
}

func wantAbsent(t *testing.T, got string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if strings.Contains(got, text) {
			t.Errorf("got %s, want it not to contain %q", got, text)
		}
	}
}
