package audit_test

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/ops/audit"
)

// full writes the first bytes of its first call only.
type full struct {
	bytes.Buffer

	calls int
}

func (f *full) Write(p []byte) (int, error) {
	if f.calls++; f.calls == 1 {
		n, _ := f.Buffer.Write(p[:5])
		return n, errors.New("full")
	}
	return f.Buffer.Write(p)
}

func TestJSONLinesGoOnAfterATornWrite(t *testing.T) {
	t.Parallel()
	w := &full{}
	sink, batch := audit.JSONLines(w), []audit.Entry{{ID: "a", Event: "claim"}, {ID: "b", Event: "complete"}}
	if err := sink.Append(t.Context(), batch); err == nil {
		t.Fatal("a write that failed is no error")
	}
	if err := sink.Append(t.Context(), batch); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(w.String(), "\n")
	if len(lines) != 4 || !strings.HasPrefix(lines[1], `{"id":"a"`) || !strings.HasPrefix(lines[2], `{"id":"b"`) {
		t.Errorf("got %q", lines)
	}
}

// A write of which nothing arrived tears no line.
func TestJSONLinesLeaveNoEmptyLine(t *testing.T) {
	t.Parallel()
	var w bytes.Buffer
	down := true
	sink := audit.JSONLines(writerFunc(func(p []byte) (int, error) {
		if down {
			return 0, errors.New("full")
		}
		return w.Write(p)
	}))
	if err := sink.Append(t.Context(), []audit.Entry{{ID: "a"}}); err == nil {
		t.Fatal("a write that failed is no error")
	}
	down = false
	if err := sink.Append(t.Context(), []audit.Entry{{ID: "a"}}); err != nil || !strings.HasPrefix(w.String(), "{") {
		t.Errorf("got %q, %v", w.String(), err)
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// JSON has no such year; no repeat would help.
func TestJSONLinesRefuseWhatIsNoJSON(t *testing.T) {
	t.Parallel()
	var w bytes.Buffer
	err := audit.JSONLines(&w).Append(t.Context(), []audit.Entry{
		{ID: "a"}, {Time: time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)},
	})
	if !errors.Is(err, audit.ErrRefused) || w.Len() > 0 {
		t.Errorf("got %q, %v", w.String(), err)
	}
}

func TestReopenFollowsARename(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "audit.jsonl")
	f, err := audit.OpenFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(path, path+".1"); err != nil {
		t.Fatal(err)
	}
	if err := f.Reopen(); err != nil {
		t.Fatal(err)
	}
	if err := f.Append(t.Context(), []audit.Entry{{ID: "a"}}); err != nil {
		t.Fatal(err)
	}
	if data, err := os.ReadFile(path); err != nil || len(data) == 0 {
		t.Errorf("got %q, %v, want the entry under the new name", data, err)
	}
	if err := f.Close(); err != nil || !errors.Is(f.Append(t.Context(), nil), os.ErrClosed) {
		t.Errorf("got %v, and an append after Close", err)
	}
}

func TestAnOperatorsDecisionIsInTheTrailAndRawKeysOnlyIfWanted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		sink := &kept{}
		trail := start(t, sink, audit.Config{Details: true})
		l := ledger(t, trail)
		run(t, l, "K1")
		key := dedupe.Key{Tenant: "acme", Operation: "refund", ID: "K1"}
		rec, err := l.Load(t.Context(), key)
		if err != nil {
			t.Fatal(err)
		}
		o := rules.Override{Action: rules.ActionAllowRetry, Operator: "kim", Reason: "paid back", Resend: "ops"}
		if _, err := decision.Override(t.Context(), l, rec, o); err != nil {
			t.Fatal(err)
		}
		if err := trail.Close(t.Context()); err != nil {
			t.Fatal(err)
		}
		last := sink.entries[len(sink.entries)-1]
		if last.Operator != "kim" || last.Reason != "paid back" ||
			last.From != "completed" || last.To != "retryable" || last.Key != "K1" {
			t.Errorf("got %+v", last)
		}
	})
}

func TestASinkThatIsDownIsLoggedAtMostEachLogEvery(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		said := &bytes.Buffer{}
		trail := start(t, &kept{before: func([]audit.Entry) error { return errors.New("down") }},
			audit.Config{Logger: slog.New(slog.NewTextHandler(said, nil))},
			audit.Timing{MaxBackoff: time.Second})
		run(t, ledger(t, trail), "K1")
		time.Sleep(10*time.Minute - time.Second)
		synctest.Wait()
		if n := strings.Count(said.String(), "\n"); n < 9 || n > 10 {
			t.Errorf("%d lines in ten minutes", n)
		}
		ctx := t.Context()
		if err := trail.Close(ctx); err == nil {
			t.Error("nothing was appended, and Close says nothing")
		}
	})
}

func TestBadSettingsAreRefusedTogether(t *testing.T) {
	t.Parallel()
	_, err := audit.New(nil, audit.Config{Buffer: -1})
	for _, part := range []string{"sink is nil", "Buffer"} {
		if !strings.Contains(fmt.Sprint(err), part) {
			t.Errorf("got %v, want it to name %s", err, part)
		}
	}
}
