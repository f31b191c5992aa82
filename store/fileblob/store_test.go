package fileblob_test

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/store/fileblob"
	"github.com/claimonce/claimonce/store/storetest"
)

func TestStoreKeepsTheContract(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "blobs")
	storetest.RunBlobs(t, storetest.BlobRig{
		Open: func() (results.BlobStore, error) { return fileblob.Open(dir, fileblob.Config{}) },
	})
	_ = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			t.Fatal(err)
		}
		info, err := d.Info()
		if err != nil {
			t.Fatal(err)
		}
		if info.Mode().Perm()&0o077 != 0 {
			t.Errorf("%s has mode %v, want no access for others", path, info.Mode())
		}
		if strings.HasPrefix(d.Name(), ".tmp-") {
			t.Errorf("%s is left behind", path)
		}
		return nil
	})
}

func open(t *testing.T) (store *fileblob.Store, dir string) {
	t.Helper()
	dir = t.TempDir()
	s, err := fileblob.Open(dir, fileblob.Config{})
	if err != nil {
		t.Fatal(err)
	}
	return s, dir
}

func id(digit string) string { return digit + digit + "/" + strings.Repeat(digit, 64) }

func TestPurgeDeletesOnlyWhatHasExpired(t *testing.T) {
	t.Parallel()
	s, dir := open(t)
	for digit, expires := range map[string]time.Time{
		"a": time.Now().Add(-time.Minute), "b": time.Now().Add(time.Hour), "c": {},
	} {
		if err := s.Put(t.Context(), id(digit), []byte(digit), expires); err != nil {
			t.Fatal(err)
		}
	}
	old, young := filepath.Join(dir, "aa", ".tmp-old"), filepath.Join(dir, "aa", ".tmp-young")
	strange := filepath.Join(dir, "notes.txt")
	for _, path := range []string{old, young, strange} {
		if err := os.WriteFile(path, []byte("half"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	days := time.Now().Add(-48 * time.Hour)
	if err := errors.Join(os.Chtimes(old, days, days), os.Chtimes(strange, days, days)); err != nil {
		t.Fatal(err)
	}
	if n, err := s.Purge(t.Context()); n != 2 || err != nil {
		t.Errorf("got %d deleted, %v, want 2: the expired blob, and what a crash left", n, err)
	}
	if _, err := s.Get(t.Context(), id("a")); !errors.Is(err, results.ErrNoBlob) {
		t.Errorf("the expired blob: got %v, want ErrNoBlob", err)
	}
	for _, digit := range []string{"b", "c"} {
		if got, err := s.Get(t.Context(), id(digit)); err != nil || string(got) != digit {
			t.Errorf("a blob that is to be kept: got %q, %v", got, err)
		}
	}
	for _, path := range []string{young, strange} {
		if _, err := os.Stat(path); err != nil {
			t.Errorf("%s is gone, want it left alone", path)
		}
	}
}

func TestNoIDLeavesTheFolder(t *testing.T) {
	t.Parallel()
	s, _ := open(t)
	for _, id := range []string{
		"", "..", "../" + strings.Repeat("a", 64), "/etc/passwd",
		"aa/" + strings.Repeat("../", 21) + "a", "aa/" + strings.Repeat("A", 64),
		"aa\\" + strings.Repeat("a", 64), "aa/" + strings.Repeat("a", 63) + "/",
		"aa/" + strings.Repeat("a", 63) + "\x00",
	} {
		if err := s.Put(t.Context(), id, []byte("x"), time.Time{}); err == nil {
			t.Errorf("Put %q: got no error", id)
		}
		if _, err := s.Get(t.Context(), id); err == nil || errors.Is(err, results.ErrNoBlob) {
			t.Errorf("Get %q: got %v, want an error that is not ErrNoBlob", id, err)
		}
	}
}

// What is not mounted is not deleted: a duplicate must not be told that its result is gone for good.
func TestAFolderThatIsGoneIsNoMissingBlob(t *testing.T) {
	t.Parallel()
	s, dir := open(t)
	if err := os.RemoveAll(dir); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Get(t.Context(), id("a")); !errors.Is(err, dedupe.ErrSetup) || errors.Is(err, results.ErrNoBlob) {
		t.Errorf("got %v, want ErrSetup", err)
	}
}

func TestWhatIsTooLargeIsRefused(t *testing.T) {
	t.Parallel()
	s, err := fileblob.Open(t.TempDir(), fileblob.Config{MaxSize: 10})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Put(t.Context(), id("a"), bytes.Repeat([]byte("x"), 10), time.Time{}); err != nil {
		t.Errorf("10 bytes: %v", err)
	}
	err = s.Put(t.Context(), id("b"), bytes.Repeat([]byte("x"), 11), time.Time{})
	if !errors.Is(err, dedupe.ErrTooLarge) {
		t.Errorf("11 bytes: got %v, want ErrTooLarge", err)
	}
}

func TestOpenRefusesWhatCannotBeMeant(t *testing.T) {
	t.Parallel()
	_, err := fileblob.Open("", fileblob.Config{MaxSize: -1})
	if err == nil || !strings.Contains(err.Error(), "no name") || !strings.Contains(err.Error(), "MaxSize") {
		t.Errorf("got %v, want both problems", err)
	}
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := fileblob.Open(file, fileblob.Config{}); !errors.Is(err, dedupe.ErrSetup) {
		t.Errorf("a file: got %v, want ErrSetup", err)
	}
}
