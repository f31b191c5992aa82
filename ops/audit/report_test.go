package audit_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/ops/audit"
)

// The last drops before a quiet spell come within logEvery of the report before: no later entry brings them into the
// log, so Close does.
func TestLastDropsAreLoggedAtClose(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		said, gate := &basetest.Page{}, make(chan struct{})
		trail := start(t, &kept{before: func([]audit.Entry) error { <-gate; return nil }},
			audit.Config{Buffer: 1, Logger: slog.New(slog.NewTextHandler(said, nil))},
			audit.Timing{Batch: 1, Wait: time.Nanosecond})
		burst := func() {
			// One at the sink, one in the buffer, three dropped; in the second burst, the buffer also takes the gap.
			for range 5 {
				trail.Observe(t.Context(), settled("k"))
				synctest.Wait()
			}
		}
		burst()
		gate <- struct{}{}
		gate <- struct{}{}
		gate <- struct{}{} // the gap
		synctest.Wait()
		if n := strings.Count(said.String(), "dropped=3"); n != 1 {
			t.Fatalf("logged %q, want the first drops", said)
		}
		burst()
		go func() { gate <- struct{}{}; gate <- struct{}{}; gate <- struct{}{} }()
		time.Sleep(time.Second)
		if n := strings.Count(said.String(), "\n"); n != 1 {
			t.Errorf("logged %q within logEvery", said)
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

func TestATrailWithoutDropsAndFailuresLogsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		said := &basetest.Page{}
		trail := start(t, &kept{}, audit.Config{Logger: slog.New(slog.NewTextHandler(said, nil))})
		for i := range 300 {
			trail.Observe(t.Context(), settled(fmt.Sprint("k", i)))
			time.Sleep(time.Second)
		}
		if err := trail.Close(t.Context()); err != nil || said.String() != "" {
			t.Errorf("got %v, logged %q", err, said)
		}
	})
}

func TestASinkThatHangsIsLoggedOnceItIsLateAndThenEachLogEvery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		said := &basetest.Page{}
		sink, release := stuck()
		trail := start(t, sink, audit.Config{Logger: slog.New(slog.NewTextHandler(said, nil))},
			audit.Timing{Linger: time.Nanosecond, AppendTimeout: 5 * time.Second})
		trail.Observe(t.Context(), settled("k"))
		time.Sleep(6 * time.Second)
		if !strings.Contains(said.String(), "not answered within 5s") {
			t.Errorf("after 6 s: logged %q", said)
		}
		time.Sleep(10 * time.Minute)
		if n := strings.Count(said.String(), "does not answer"); n < 8 || n > 10 {
			t.Errorf("%d lines in ten minutes", n)
		}
		release()
		if err := trail.Close(t.Context()); err != nil {
			t.Error(err)
		}
	})
}

type brokenHandler struct{ slog.Handler }

func (brokenHandler) Enabled(context.Context, slog.Level) bool  { return true }
func (brokenHandler) Handle(context.Context, slog.Record) error { panic("broken") }

func TestALoggerThatPanicsEndsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		calls := 0
		sink := &kept{before: func([]audit.Entry) error {
			if calls++; calls == 1 {
				return errors.New("down")
			}
			return nil
		}}
		trail := start(t, sink, audit.Config{Logger: slog.New(brokenHandler{slog.DiscardHandler})})
		trail.Observe(t.Context(), settled("k"))
		if err := trail.Close(t.Context()); err != nil || len(sink.entries) != 1 {
			t.Errorf("got %v, %+v", err, sink.entries)
		}
	})
}
