package keys_test

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/keys"
)

func newFileStore(t *testing.T, dir string) *keys.FileStore {
	t.Helper()
	store, err := keys.NewFileStore(dir)
	if err != nil {
		t.Fatal(err)
	}
	return store
}

func keyFor(t *testing.T, store keys.Store, operation string) string {
	t.Helper()
	key, err := keys.For(t.Context(), store, operation, nil)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func files(t *testing.T, dir string) []string {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, "*"))
	if err != nil {
		t.Fatal(err)
	}
	return names
}

func TestFileStoreReusesKeyAfterRestart(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "pending")
	first := keyFor(t, newFileStore(t, dir), "refund-1")
	again := newFileStore(t, dir) // simulates a new process
	if got := keyFor(t, again, "refund-1"); got != first {
		t.Errorf("after a restart: got key %q, want %q", got, first)
	}
	other := keyFor(t, again, "refund-2")
	if other == first {
		t.Error("two operations got the same key")
	}
	if got := files(t, dir); len(got) != 2 {
		t.Errorf("got files %q, want one for each operation", got)
	}
}

func TestFileStoreGivesConcurrentGoroutinesTheSameKey(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	got := make([]string, 32)
	var ready, wg sync.WaitGroup
	ready.Add(len(got))
	for i := range got {
		store := newFileStore(t, dir)
		wg.Go(func() {
			ready.Done()
			ready.Wait()
			got[i], _ = keys.For(t.Context(), store, "op", nil)
		})
	}
	wg.Wait()
	for _, key := range got {
		if key == "" || key != got[0] {
			t.Fatalf("got keys %q, want them all to be the same", got)
		}
	}
	if left := files(t, dir); len(left) != 1 {
		t.Errorf("got files %q, want one", left)
	}
}

// A crash can leave a temporary file behind in one of three states: partially written, complete but not yet linked, or
// linked but not yet removed.
func TestFileStoreIgnoresTempFilesLeftByCrash(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	store := newFileStore(t, dir)
	for name, content := range map[string]string{"tmp-1": "", "tmp-2": "01234", "tmp-3": "complete\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	key := keyFor(t, store, "op")
	if key == "complete" || key == "01234" {
		t.Errorf("got %q from a temporary file", key)
	}
	linked, _ := filepath.Glob(filepath.Join(dir, "*.key"))
	if len(linked) != 1 {
		t.Fatalf("got files %q, want one key", linked)
	}
	if err := os.Link(linked[0], filepath.Join(dir, "tmp-4")); err != nil {
		t.Fatal(err)
	}
	if got := keyFor(t, newFileStore(t, dir), "op"); got != key {
		t.Errorf("after the crash: got key %q, want %q", got, key)
	}
}

// A corrupt file must not be overwritten with a new key, because the original key may already have been sent.
func TestFileStoreReportsCorruptFileWithoutReplacingIt(t *testing.T) {
	t.Parallel()
	for _, content := range []string{"", "\n", "half", "two\nlines\n", "key\nrest"} {
		dir := t.TempDir()
		store := newFileStore(t, dir)
		keyFor(t, store, "op")
		path := files(t, dir)[0]
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		key, err := keys.For(t.Context(), store, "op", nil)
		if key != "" || err == nil || !strings.Contains(err.Error(), path) {
			t.Errorf("file %q: got %q, %v; want an error that names the file", content, key, err)
		}
		if after, _ := os.ReadFile(path); string(after) != content {
			t.Errorf("the corrupt file changed from %q to %q", content, after)
		}
	}
}

func TestFileStoreAcceptsAnyOperationName(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	store := newFileStore(t, dir)
	seen := map[string]bool{}
	operations := []string{
		"a", "A", "../a", "a/b", "/etc/x", "a\x00b", "\n", ".", strings.Repeat("x", 5000), "退款", "\xff",
	}
	for _, operation := range operations {
		seen[keyFor(t, store, operation)] = true
	}
	if len(seen) != len(operations) || len(files(t, dir)) != len(operations) {
		t.Errorf("got %d keys in %d files for %d operations", len(seen), len(files(t, dir)), len(operations))
	}
	if outside := files(t, filepath.Dir(dir)); len(outside) != 1 {
		t.Errorf("the parent directory contains %q, want only the store's directory", outside)
	}
}

// Files outlive the program that wrote them, so a later version must find them
// under the same name: the SHA-256 of the operation in hexadecimal.
func TestFileStoreFormatIsStable(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad.key")
	if err := os.WriteFile(path, []byte("kept\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := keyFor(t, newFileStore(t, dir), "abc"); got != "kept" {
		t.Errorf("got key %q, want the one in the file", got)
	}
}

func TestFileStoreForgetRemovesOnlyTheGivenKey(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	store := newFileStore(t, dir)
	first, other := keyFor(t, store, "op"), keyFor(t, store, "other")
	for range 2 {
		if err := store.Forget(t.Context(), "op"); err != nil {
			t.Fatal(err)
		}
	}
	if got := keyFor(t, store, "op"); got == first {
		t.Error("got the forgotten key again")
	}
	if got := keyFor(t, store, "other"); got != other {
		t.Errorf("got key %q for another operation, want %q", got, other)
	}
}

func TestFileStoreRejectsInvalidCalls(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"", file, filepath.Join(dir, "missing", "below")} {
		if _, err := keys.NewFileStore(name); err == nil {
			t.Errorf("NewFileStore(%q): got no error", name)
		}
	}

	store := newFileStore(t, filepath.Join(dir, "ok"))
	for _, candidate := range []string{"", "a\nb", "a\r"} {
		if got, err := store.LoadOrSave(t.Context(), "op", candidate); err == nil {
			t.Errorf("LoadOrSave(%q) = %q, want an error", candidate, got)
		}
	}
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if _, err := store.LoadOrSave(ctx, "op", "key"); !errors.Is(err, context.Canceled) {
		t.Errorf("LoadOrSave on a canceled context = %v", err)
	}
	if err := store.Forget(ctx, "op"); !errors.Is(err, context.Canceled) {
		t.Errorf("Forget on a canceled context = %v", err)
	}
	if left := files(t, filepath.Join(dir, "ok")); len(left) != 0 {
		t.Errorf("got files %q after rejections, want none", left)
	}

	if err := os.Remove(filepath.Join(dir, "ok")); err != nil {
		t.Fatal(err)
	}
	if got, err := store.LoadOrSave(t.Context(), "op", "key"); got != "" || !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("LoadOrSave in a removed directory = %q, %v; want an error", got, err)
	}
}

// CreatedAt returns the same time for every attempt, even after a restart, so that a late retry can be rejected.
func TestFileStoreCreatedAtSurvivesRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	store := newFileStore(t, dir)
	if made, err := store.CreatedAt(t.Context(), "refund-1"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("before the key is saved: got %v, %v; want %v", made, err, fs.ErrNotExist)
	}
	keyFor(t, store, "refund-1")
	old := time.Date(2026, 1, 31, 12, 0, 0, 0, time.UTC)
	if err := os.Chtimes(files(t, dir)[0], time.Time{}, old); err != nil {
		t.Fatal(err)
	}
	again := newFileStore(t, dir)
	keyFor(t, again, "refund-1")
	if made, err := again.CreatedAt(t.Context(), "refund-1"); err != nil || !made.Equal(old) {
		t.Errorf("a later attempt: got %v, %v; want %v", made, err, old)
	}
}
