package audit_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/ops/audit"
)

// tornWriter is a writer whose first Write fails after five bytes. Later writes succeed.
type tornWriter struct {
	bytes.Buffer

	calls int
}

func (f *tornWriter) Write(p []byte) (int, error) {
	f.calls++
	if f.calls == 1 {
		n, _ := f.Buffer.Write(p[:5])
		return n, errors.New("full")
	}
	return f.Buffer.Write(p)
}

func TestJSONLinesRecoversFromPartialWrite(t *testing.T) {
	t.Parallel()
	w := &tornWriter{}
	sink, batch := audit.JSONLines(w), []audit.Entry{{ID: "a", Event: "claim"}, {ID: "b", Event: "complete"}}
	if err := sink.Append(t.Context(), batch); err == nil {
		t.Fatal("Append returned nil even though the write failed")
	}
	if err := sink.Append(t.Context(), batch); err != nil {
		t.Fatal(err)
	}
	lines := strings.Split(w.String(), "\n")
	if len(lines) != 4 || !strings.HasPrefix(lines[1], `{"id":"a"`) || !strings.HasPrefix(lines[2], `{"id":"b"`) {
		t.Errorf("got %q", lines)
	}
}

// A write that fails before its first byte leaves no partial line, so the retry must not begin with a newline.
func TestJSONLinesWritesNoBlankLineAfterFailedWrite(t *testing.T) {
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
		t.Fatal("Append returned nil even though the write failed")
	}
	down = false
	if err := sink.Append(t.Context(), []audit.Entry{{ID: "a"}}); err != nil || !strings.HasPrefix(w.String(), "{") {
		t.Errorf("got %q, %v", w.String(), err)
	}
}

type writerFunc func([]byte) (int, error)

func (f writerFunc) Write(p []byte) (int, error) { return f(p) }

// A time in the year 10000 cannot be marshaled to JSON, so retrying the entry would never succeed.
func TestJSONLinesRejectsUnencodableEntry(t *testing.T) {
	t.Parallel()
	var w bytes.Buffer
	err := audit.JSONLines(&w).Append(t.Context(), []audit.Entry{
		{ID: "a"}, {Time: time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)},
	})
	if !errors.Is(err, audit.ErrRejected) || w.Len() > 0 {
		t.Errorf("got %q, %v", w.String(), err)
	}
}

func TestReopenCreatesNewFileAfterRotation(t *testing.T) {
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
		t.Errorf("got %q, %v, want the entry in a new file at the original path", data, err)
	}
	if err := f.Close(); err != nil || !errors.Is(f.Append(t.Context(), nil), os.ErrClosed) {
		t.Errorf("Close returned %v; want it to succeed and a later Append to return os.ErrClosed", err)
	}
}

// populatedEntry returns an entry with every field set. It uses reflection so that fields added later are covered too.
func populatedEntry(t *testing.T) audit.Entry {
	t.Helper()
	var e audit.Entry
	for i, v := 0, reflect.ValueOf(&e).Elem(); i < v.NumField(); i++ {
		switch f := v.Field(i); f.Interface().(type) {
		case string:
			f.SetString(v.Type().Field(i).Name)
		case int, int64, time.Duration:
			f.SetInt(int64(100 + i))
		case time.Time:
			f.Set(reflect.ValueOf(time.Unix(int64(i), 5).UTC()))
		case []string:
			f.Set(reflect.ValueOf([]string{"never_redelivered", "other"}))
		case map[string]string:
			f.Set(reflect.ValueOf(map[string]string{"amount": "12.00"}))
		case *audit.Proposal:
			f.Set(reflect.ValueOf(&audit.Proposal{Title: "Retry", Closes: []string{"a"}}))
		case []audit.Step:
			f.Set(reflect.ValueOf([]audit.Step{{Name: "pay", StartedAt: time.Unix(1, 5).UTC(), State: "completed"}}))
		default:
			t.Fatalf("%s: this test cannot fill a field of type %s", v.Type().Field(i).Name, f.Type())
		}
	}
	return e
}

func fieldsOf(t *testing.T, line []byte) map[string]any {
	t.Helper()
	var fields map[string]any
	if err := json.Unmarshal(line, &fields); err != nil {
		t.Fatalf("%s: %v", line, err)
	}
	return fields
}

func TestLogAttributesMatchJSONFields(t *testing.T) {
	t.Parallel()
	for name, e := range map[string]audit.Entry{
		"all": populatedEntry(t), "none": {ID: "i", Event: "claim", Time: time.Unix(1, 0).UTC()},
	} {
		var logged, lines bytes.Buffer
		logger := slog.New(slog.NewJSONHandler(&logged, nil)).With("service", "payouts")
		for _, sink := range []audit.Sink{audit.Log(logger), audit.JSONLines(&lines)} {
			if err := sink.Append(t.Context(), []audit.Entry{e}); err != nil {
				t.Fatal(err)
			}
		}
		want := fieldsOf(t, lines.Bytes())
		want["level"], want["msg"], want["service"] = "INFO", "audit", "payouts"
		if diff := testdiff.Diff(fieldsOf(t, logged.Bytes()), want); diff != "" {
			t.Errorf("%s: the logged fields differ %s", name, diff)
		}
	}
}

func TestLogIgnoresLoggerLevel(t *testing.T) {
	t.Parallel()
	var logged bytes.Buffer
	logger := slog.New(slog.NewJSONHandler(&logged, &slog.HandlerOptions{Level: slog.LevelError}))
	if err := audit.Log(logger).Append(t.Context(), []audit.Entry{{Event: "claim"}}); err != nil || logged.Len() == 0 {
		t.Errorf("got %q, %v", logged.String(), err)
	}
	if err := audit.Log(nil).Append(t.Context(), []audit.Entry{{Event: "claim"}}); err != nil {
		t.Errorf("without a logger: %v", err)
	}
}

var errFull = errors.New("full")

type fullHandler struct{ slog.Handler }

func (fullHandler) Handle(context.Context, slog.Record) error { return errFull }

// The sink must return a log handler's error as a transient failure, so that the trail retries the entries.
func TestLogReturnsHandlerError(t *testing.T) {
	t.Parallel()
	sink := audit.Log(slog.New(fullHandler{slog.DiscardHandler}))
	err := sink.Append(t.Context(), []audit.Entry{{Event: "claim"}})
	if !errors.Is(err, errFull) || errors.Is(err, audit.ErrRejected) {
		t.Errorf("got %v", err)
	}
}
