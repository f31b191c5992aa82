//go:build long

package keys_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/claimonce/claimonce/dedupe/keys"
)

// Some tests re-execute the test binary as a child process, which these constants configure.
const (
	childMode = "KEYS_TEST_CHILD"
	childDir  = "KEYS_TEST_DIR"
	childOp   = "operation"
)

func TestMain(m *testing.M) {
	switch os.Getenv(childMode) {
	case "":
		os.Exit(m.Run())
	case "make":
		os.Exit(childMake())
	case "pending":
		os.Exit(childPending())
	default:
		panic("unknown child")
	}
}

// waitForStart blocks until the parent closes the pipe, so that all children start at the same time.
func waitForStart() { _, _ = io.Copy(io.Discard, os.Stdin) }

func childMake() int {
	waitForStart()
	out := bufio.NewWriter(os.Stdout)
	for _, maker := range generators() {
		for range 1000 {
			fmt.Fprintln(out, maker.make())
		}
	}
	if out.Flush() != nil {
		return 1
	}
	return 0
}

func childPending() int {
	waitForStart()
	store, err := keys.NewFileStore(os.Getenv(childDir))
	if err == nil {
		var key string
		if key, err = keys.For(context.Background(), store, childOp, nil); err == nil {
			fmt.Fprintln(os.Stdout, key)
			return 0
		}
	}
	fmt.Fprintln(os.Stderr, err)
	return 1
}

// runChildren runs n child processes simultaneously and returns the output lines of each.
func runChildren(t *testing.T, n int, env ...string) [][]string {
	t.Helper()
	start, release, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	lines := make([][]string, n)
	var done sync.WaitGroup
	for i := range n {
		cmd := exec.CommandContext(t.Context(), os.Args[0])
		cmd.Env = append(os.Environ(), env...)
		cmd.Stdin = start
		var out, problems strings.Builder
		cmd.Stdout, cmd.Stderr = &out, &problems
		if err := cmd.Start(); err != nil {
			t.Error(err)
			continue
		}
		done.Go(func() {
			if err := cmd.Wait(); err != nil {
				t.Errorf("child: %v: %s", err, problems.String())
			}
			lines[i] = strings.Fields(out.String())
		})
	}
	if err := errors.Join(start.Close(), release.Close()); err != nil {
		t.Error(err)
	}
	done.Wait()
	return lines
}

func TestFileStoreGivesConcurrentProcessesTheSameKey(t *testing.T) {
	t.Parallel()
	for range 5 {
		dir := filepath.Join(t.TempDir(), "made by the first of them")
		want := ""
		for _, lines := range runChildren(t, 8, childMode+"=pending", childDir+"="+dir) {
			if len(lines) != 1 || want != "" && lines[0] != want {
				t.Fatalf("got %q, want the key %q", lines, want)
			}
			want = lines[0]
		}
		if got := keyFor(t, newFileStore(t, dir), childOp); got != want {
			t.Errorf("afterwards: got key %q, want %q", got, want)
		}
	}
}

// Reported elsewhere: processes started together got identical keys. https://github.com/hashicorp/packer/pull/557
func TestConcurrentProcessesGenerateDistinctKeys(t *testing.T) {
	t.Parallel()
	const processes = 50
	seen := map[string]struct{}{}
	for _, lines := range runChildren(t, processes, childMode+"=make") {
		for _, key := range lines {
			seen[key] = struct{}{}
		}
	}
	if want := processes * 1000 * len(generators()); len(seen) != want {
		t.Errorf("got %d distinct keys, want %d", len(seen), want)
	}
}

func TestMillionsOfConcurrentlyGeneratedKeysAreDistinct(t *testing.T) {
	t.Parallel()
	wantDistinctKeys(t, 64, 10_000)
}
