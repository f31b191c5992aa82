//go:build long

package fileblob_test

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/store/fileblob"
)

const (
	envDir = "FILEBLOB_TEST_DIR" // set: the process is one that is killed in a Put
	envAt  = "FILEBLOB_TEST_AT"
)

func TestMain(m *testing.M) {
	if dir := os.Getenv(envDir); dir != "" {
		fmt.Fprintln(os.Stdout, victim(dir))
		os.Exit(1) // it was to be killed
	}
	os.Exit(m.Run())
}

func large() []byte { return bytes.Repeat([]byte("0123456789abcdef"), 5<<16) } // 5 MiB, five pieces

// stuck is a context at which Put stands still when it asks for the n-th time whether it is to go on.
type stuck struct {
	context.Context //nolint:containedctx // what it changes

	asked atomic.Int32
	at    int32
}

func (s *stuck) Err() error {
	if s.asked.Add(1) == s.at {
		fmt.Fprintln(os.Stdout, "here")
		<-time.After(time.Hour)
	}
	return nil
}

func victim(dir string) error {
	s, err := fileblob.Open(dir, fileblob.Config{})
	if err != nil {
		return err
	}
	at, err := strconv.Atoi(os.Getenv(envAt))
	if err != nil {
		return err
	}
	err = s.Put(&stuck{Context: context.Background(), at: int32(at)}, id("a"), large(), time.Time{})
	return fmt.Errorf("put ended: %w", err)
}

// A process that is killed anywhere in a Put leaves no blob, never a part of one, and nothing in the way of the next
// Put.
func TestProcessKilledInAPut(t *testing.T) {
	t.Parallel()
	for at := 1; at <= 8; at++ { // before the file is made, before each of its six pieces, before it gets its name
		t.Run(strconv.Itoa(at), func(t *testing.T) {
			t.Parallel()
			dir := filepath.Join(t.TempDir(), "blobs")
			killed(t, dir, at)
			s, err := fileblob.Open(dir, fileblob.Config{})
			if err != nil {
				t.Fatal(err)
			}
			if data, err := s.Get(t.Context(), id("a")); !errors.Is(err, results.ErrNoBlob) {
				t.Errorf("got %d bytes, %v, want no blob", len(data), err)
			}
			left := remains(t, dir)
			if len(left) != min(at-1, 1) {
				t.Errorf("%v are left, want what was being written, if anything", left)
			}
			if err := s.Put(t.Context(), id("a"), large(), time.Time{}); err != nil {
				t.Error(err)
			}
			if data, err := s.Get(t.Context(), id("a")); err != nil || !bytes.Equal(data, large()) {
				t.Errorf("got %d bytes, %v, want the blob that was put after it", len(data), err)
			}
			for _, path := range left {
				if err := os.Chtimes(path, time.Time{}, time.Now().Add(-25*time.Hour)); err != nil {
					t.Fatal(err)
				}
			}
			if n, err := s.Purge(t.Context()); err != nil || n != len(left) || len(remains(t, dir)) != 0 {
				t.Errorf("purged %d, %v, want %v", n, err, left)
			}
		})
	}
}

func killed(t *testing.T, dir string, at int) {
	t.Helper()
	p := exec.CommandContext(t.Context(), os.Args[0])
	p.Env = append(os.Environ(), envDir+"="+dir, envAt+"="+strconv.Itoa(at))
	out, err := p.StdoutPipe()
	if err == nil {
		err = p.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil || line != "here\n" {
		t.Errorf("the process said %q, %v", line, err)
	}
	if err := p.Process.Kill(); err != nil { // SIGKILL
		t.Error(err)
	}
	_ = p.Wait()
	if p.ProcessState.Exited() {
		t.Errorf("the process ended by itself: %v", p.ProcessState)
	}
}

// remains are the files that no Put gave its name.
func remains(t *testing.T, dir string) (paths []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && strings.HasPrefix(d.Name(), ".tmp-") {
			paths = append(paths, path)
		}
		return err
	})
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		t.Fatal(err)
	}
	return paths
}
