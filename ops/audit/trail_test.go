package audit_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestMain(m *testing.M) {
	slog.SetDefault(slog.New(slog.DiscardHandler))
	m.Run()
}

// fakeSink is an in-memory sink. Its before hook lets a test block or fail a call to Append.
type fakeSink struct {
	mu      sync.Mutex
	entries []audit.Entry
	before  func([]audit.Entry) error
}

func (k *fakeSink) Append(_ context.Context, entries []audit.Entry) error {
	if k.before != nil {
		if err := k.before(entries); err != nil {
			return err
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.entries = append(k.entries, entries...)
	return nil
}

func start(t *testing.T, sink audit.Sink, cfg audit.Config, timing ...audit.Timing) *audit.Trail {
	t.Helper()
	trail, err := audit.NewTimed(sink, cfg, cmp.Or(timing...))
	if err != nil {
		t.Fatal(err)
	}
	return trail
}

func newClient(t *testing.T, trail *audit.Trail) *dedupe.Client {
	t.Helper()
	client, err := dedupe.NewClient(memstore.New(), dedupe.Config{Observe: trail.Observe})
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func run(t *testing.T, client *dedupe.Client, id string) {
	t.Helper()
	key := dedupe.Key{Tenant: "acme", Operation: "refund", ID: id}
	_, err := dedupe.Do(t.Context(), client, key, []byte("1"), dedupe.AtLeastOnce(),
		func(context.Context, *dedupe.Operation) (int, error) { return 1, nil })
	if err != nil {
		t.Fatal(err)
	}
}

func TestTrailRecordsEveryStateChangeWithoutRawKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sink := &fakeSink{}
		trail := start(t, sink, audit.Config{})
		client := newClient(t, trail)
		run(t, client, "jane@example.com")
		run(t, client, "jane@example.com") // A duplicate changes no state, so it adds no entry.
		if err := trail.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		at, events := "not_seen", []string{}
		for _, e := range sink.entries {
			if e.From != at {
				t.Errorf("event %s starts from state %s, but the previous state was %s", e.Event, e.From, at)
			}
			at = e.To
			events = append(events, e.Event)
		}
		if fmt.Sprint(events) != "[claim complete]" || strings.Contains(fmt.Sprintf("%+v", sink.entries), "jane@") {
			t.Errorf("got %+v", sink.entries)
		}
	})
}

func TestTrailShowsEachAttemptWhileTheOutcomeIsUnknown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sink := &fakeSink{}
		trail := start(t, sink, audit.Config{})
		client, key := newClient(t, trail), dedupe.Key{Operation: "refund", ID: "o1"}
		for _, response := range []error{context.DeadlineExceeded, context.DeadlineExceeded, nil} {
			_, _ = dedupe.Do(t.Context(), client, key, []byte("1"), dedupe.SameKey(24*time.Hour),
				func(ctx context.Context, op *dedupe.Operation) (string, error) {
					return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) {
						return "re_1", response
					})
				})
		}
		if err := trail.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		var got []string
		for _, e := range sink.entries {
			got = append(got, fmt.Sprint(e.Event, " ", e.To, " ", e.IsOutcome(), e.Incidents))
		}
		want := []string{
			"claim in_progress false []", "release unknown true []", "claim unknown false []",
			"release unknown true []", "claim unknown false []", "complete completed true []",
		}
		if !slices.Equal(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	})
}

func TestHangingSinkDoesNotStallOperations(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		sink := &fakeSink{before: func([]audit.Entry) error { <-release; return nil }}
		trail := start(t, sink, audit.Config{BufferSize: 10}, audit.Timing{BatchSize: 5})
		client, began := newClient(t, trail), time.Now()
		for i := range 1000 {
			run(t, client, fmt.Sprintf("k%d", i))
		}
		if took := time.Since(began); took > 30*time.Millisecond {
			t.Errorf("1,000 operations took %v", took)
		}
		close(release)
		if err := trail.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		c, missing := trail.Counts(), int64(0)
		for _, e := range sink.entries {
			missing += e.Dropped
		}
		if c.Dropped == 0 || missing != c.Dropped {
			t.Errorf("markers report %d dropped entries, want a nonzero number that matches the counts %+v", missing, c)
		}
	})
}

func TestSinkIsRetriedAfterErrorOrPanic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		sink := &fakeSink{before: func([]audit.Entry) error {
			if calls++; calls == 1 {
				return errors.New("down")
			} else if calls == 2 {
				panic("broken")
			}
			return nil
		}}
		trail := start(t, sink, audit.Config{})
		run(t, newClient(t, trail), "k")
		time.Sleep(time.Minute)
		if c := trail.Counts(); c.Failures != 2 || c.Appended != 2 || c.Waiting != 0 {
			t.Errorf("got %+v", c)
		}
		if err := trail.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

func TestFileTerminatesPartialLineBeforeAppending(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "audit.jsonl")
	if err := os.WriteFile(path, []byte(`{"id":"to`), 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := audit.OpenFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := f.Append(t.Context(), []audit.Entry{{ID: "a", Event: "claim"}}); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	data, err := os.ReadFile(path)
	lines := strings.Split(string(data), "\n")
	if err != nil || len(lines) != 3 || !strings.HasPrefix(lines[1], `{"id":"a"`) {
		t.Errorf("got %q, %v", data, err)
	}
}

// Drops that occur within logInterval of the previous warning are not logged right away. If no later entry triggers
// another warning, Close must log them.
func TestLastDropsAreLoggedAtClose(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		said, gate := &basetest.SyncBuffer{}, make(chan struct{})
		trail := start(t, &fakeSink{before: func([]audit.Entry) error { <-gate; return nil }},
			audit.Config{BufferSize: 1, Logger: slog.New(slog.NewTextHandler(said, nil))},
			audit.Timing{BatchSize: 1, EnqueueTimeout: time.Nanosecond})
		burst := func() {
			// One entry reaches the sink, one is buffered, and three are dropped.
			for range 5 {
				trail.Observe(t.Context(), completion("k"))
				synctest.Wait()
			}
		}
		burst()
		gate <- struct{}{}
		gate <- struct{}{}
		gate <- struct{}{} // Let the sink append the drop marker.
		synctest.Wait()
		if n := strings.Count(said.String(), "dropped=3"); n != 1 {
			t.Fatalf("logged %q, want one warning about the first 3 drops", said)
		}
		burst()
		go func() { gate <- struct{}{}; gate <- struct{}{}; gate <- struct{}{} }()
		time.Sleep(time.Second)
		if n := strings.Count(said.String(), "\n"); n != 1 {
			t.Errorf("logged %q, want only one line within logInterval", said)
		}
		if err := trail.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		lines := strings.Split(said.String(), "\n")
		if len(lines) != 3 || !strings.Contains(lines[1], "dropped=3 dropped_total=6 failures=0 waiting=0") {
			t.Errorf("logged %q", said)
		}
	})
}

func TestHealthyTrailLogsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		said := &basetest.SyncBuffer{}
		trail := start(t, &fakeSink{}, audit.Config{Logger: slog.New(slog.NewTextHandler(said, nil))})
		for i := range 300 {
			trail.Observe(t.Context(), completion(fmt.Sprint("k", i)))
			time.Sleep(time.Second)
		}
		if err := trail.Close(t.Context()); err != nil || said.String() != "" {
			t.Errorf("got %v, logged %q", err, said)
		}
	})
}

func TestHangingSinkIsLoggedAtTimeoutAndThenPeriodically(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		said := &basetest.SyncBuffer{}
		sink, release := blockingSink()
		trail := start(t, sink, audit.Config{Logger: slog.New(slog.NewTextHandler(said, nil))},
			audit.Timing{Linger: time.Nanosecond, AppendTimeout: 5 * time.Second})
		trail.Observe(t.Context(), completion("k"))
		time.Sleep(6 * time.Second)
		if !strings.Contains(said.String(), "not responded within 5s") {
			t.Errorf("after 6 s: logged %q", said)
		}
		time.Sleep(10 * time.Minute)
		if n := strings.Count(said.String(), "is not responding"); n < 8 || n > 10 {
			t.Errorf("got %d log lines in ten minutes, want about one per minute", n)
		}
		release()
		if err := trail.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

type brokenHandler struct{ slog.Handler }

func (brokenHandler) Enabled(context.Context, slog.Level) bool { return true }

func (brokenHandler) Handle(context.Context, slog.Record) error { panic("broken") }

func TestTrailSurvivesLoggerPanic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		sink := &fakeSink{before: func([]audit.Entry) error {
			if calls++; calls == 1 {
				return errors.New("down")
			}
			return nil
		}}
		trail := start(t, sink, audit.Config{Logger: slog.New(brokenHandler{slog.DiscardHandler})})
		trail.Observe(t.Context(), completion("k"))
		if err := trail.Close(t.Context()); err != nil || len(sink.entries) != 1 {
			t.Errorf("got %v, %+v", err, sink.entries)
		}
	})
}

func TestSinkOutageIsLoggedAtMostOncePerInterval(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		said := &bytes.Buffer{}
		trail := start(t, &fakeSink{before: func([]audit.Entry) error { return errors.New("down") }},
			audit.Config{Logger: slog.New(slog.NewTextHandler(said, nil))},
			audit.Timing{MaxBackoff: time.Second})
		run(t, newClient(t, trail), "K1")
		time.Sleep(10*time.Minute - time.Second)
		synctest.Wait()
		if n := strings.Count(said.String(), "\n"); n < 9 || n > 10 {
			t.Errorf("got %d log lines in ten minutes, want about one per minute", n)
		}
		ctx := t.Context()
		if err := trail.Close(ctx); err == nil {
			t.Error("Close returned nil even though no entries were appended")
		}
	})
}

func TestNewReportsAllInvalidSettings(t *testing.T) {
	t.Parallel()
	_, err := audit.New(nil, audit.Config{BufferSize: -1})
	for _, part := range []string{"sink is nil", "BufferSize"} {
		if !strings.Contains(fmt.Sprint(err), part) {
			t.Errorf("got %v, want it to mention %s", err, part)
		}
	}
}
