package fileblob_test

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/store/fileblob"
	"github.com/claimonce/claimonce/store/memory"
)

// world is a ledger whose results of more than a KiB are files.
type world struct {
	ledger *dedupe.Ledger
	dir    string
	body   []byte
}

func newWorld(t *testing.T) world {
	t.Helper()
	w := world{dir: filepath.Join(t.TempDir(), "blobs"), body: make([]byte, 5000)}
	_, _ = rand.Read(w.body) // which gzip cannot make smaller
	blobs, err := fileblob.Open(w.dir, fileblob.Config{})
	if err != nil {
		t.Fatal(err)
	}
	w.ledger, err = dedupe.NewLedger(memory.New(), dedupe.Config{
		OnAbandoned: dedupe.RerunUnlessBegun, MaxResult: 1 << 10,
		Results: keeper(t, results.Config{Blobs: blobs}), Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	return w
}

// complete runs the operation, which must come out completed whatever became of its result.
func (w world) complete(t *testing.T) dedupe.Record {
	t.Helper()
	a := w.claim(t)
	s := a.Operation.Run(t.Context(), func(context.Context, *dedupe.Operation) (dedupe.Result, error) {
		return dedupe.Result{ContentType: "application/octet-stream", Body: w.body}, nil
	}, dedupe.RunOptions{})
	if s.State != dedupe.StateCompleted || s.Err != nil {
		t.Fatalf("got %v, %v, want completed", s.State, s.Err)
	}
	return s.Record
}

func (w world) claim(t *testing.T) dedupe.Answer {
	t.Helper()
	a, err := w.ledger.Claim(t.Context(), dedupe.Request{
		Key: dedupe.Key{Operation: "export", ID: "1"}, Digest: "1j:export",
	})
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// duplicate is what a second request is answered with.
func (w world) duplicate(t *testing.T) (dedupe.Result, error) {
	t.Helper()
	a := w.claim(t)
	if a.Outcome != dedupe.OutcomeReplay {
		t.Fatalf("got %v, want a replay", a.Outcome)
	}
	return w.ledger.Result(t.Context(), a.Record)
}

// files are the blobs.
func (w world) files(t *testing.T) (paths []string) {
	t.Helper()
	err := filepath.WalkDir(w.dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			paths = append(paths, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

func TestALargeResultIsAFileAndADuplicateGetsIt(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	if rec := w.complete(t); rec.Result.Blob == "" || rec.Result.Body != nil {
		t.Errorf("got a record with %d bytes and the blob %q, want only the blob",
			len(rec.Result.Body), rec.Result.Blob)
	}
	if got := w.files(t); len(got) != 1 {
		t.Errorf("got files %v, want one", got)
	}
	if res, err := w.duplicate(t); err != nil || !bytes.Equal(res.Body, w.body) {
		t.Errorf("got %d bytes, %v, want the result", len(res.Body), err)
	}
}

func TestABlobThatIsGoneIsAResultThatIsUnavailable(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.complete(t)
	if err := os.Remove(w.files(t)[0]); err != nil {
		t.Fatal(err)
	}
	if res, err := w.duplicate(t); err != nil || !res.Unavailable || res.Body != nil {
		t.Errorf("got %+v, %v, want a replay without the body", res, err)
	}
}

func TestACompletionDoesNotFailWithTheBlobStore(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		// No folder can be made there.
		if err := errors.Join(os.RemoveAll(w.dir), os.WriteFile(w.dir, nil, 0o600)); err != nil {
			t.Fatal(err)
		}
		if rec := w.complete(t); rec.Result.Omitted != dedupe.OmittedNotKept {
			t.Errorf("got %+v, want the body left out as not kept", rec.Result)
		}
		if res, err := w.duplicate(t); err != nil || res.Omitted != dedupe.OmittedNotKept {
			t.Errorf("got %+v, %v, want the reason", res, err)
		}
	})
}

func TestAChangedFileIsNotHandedOut(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	w.complete(t)
	path := w.files(t)[0]
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	data[len(data)-1] ^= 1
	if err := os.WriteFile(path, data, 0o600); err != nil {
		t.Fatal(err)
	}
	if res, err := w.duplicate(t); err != nil || !res.Unavailable || res.Body != nil {
		t.Errorf("got %d bytes, unavailable %t, %v, want none of it", len(res.Body), res.Unavailable, err)
	}
}

func keeper(t *testing.T, cfg results.Config) *results.Keeper {
	t.Helper()
	k, err := results.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return k
}
