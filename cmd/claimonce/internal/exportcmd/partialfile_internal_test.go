package exportcmd

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

// Checking the file's size is not enough to detect a second run. Pages arrive in varying order, so a file of the
// expected size may contain different records.
func TestExportFailsIfAnotherRunResumedItsFile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "all.jsonl")
	var slowAt, secondAt exportCheckpoint
	slow, err := createPartialFile(path)
	basetest.Must(t, err)
	basetest.Must(t, slow.appendAndCheckpoint([]byte("1\n"), &slowAt))
	second, err := resumePartialFile(path, &secondAt)
	basetest.Must(t, err)
	if err := slow.appendAndCheckpoint([]byte("2\n"), &slowAt); err == nil {
		t.Error("the first run continued after the second run took over")
	}
	basetest.Must(t, errors.Join(slow.file.Close(), second.finalize()))
}

// An operator assumes that a slow export has died, deletes its partial file, and starts a new export.
func TestExportDoesNotTouchPartialFileRecreatedByAnotherRun(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "windows" {
		t.Skip("Windows cannot delete an open file")
	}
	for name, end := range map[string]func(*partialExportFile) error{
		"publish": (*partialExportFile).finalize,
		"append": func(p *partialExportFile) error {
			return p.closeWithResumeHint(p.appendAndCheckpoint([]byte("1\n"), &exportCheckpoint{}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			path := filepath.Join(t.TempDir(), "all.jsonl")
			slow, err := createPartialFile(path)
			basetest.Must(t, errors.Join(err, os.Remove(path+partialSuffix)))
			second, err := createPartialFile(path)
			basetest.Must(t, err)
			if end(slow) == nil {
				t.Error("the first run continued after the second run took over")
			}
			basetest.Must(t, errors.Join(second.appendAndCheckpoint([]byte("2\n"), &exportCheckpoint{}),
				second.finalize()))
			basetest.WantEqual(t, "the file", readFile(t, path), "2\n")
		})
	}
}

// Resuming from a checkpoint that lacks its cursors or size would produce a truncated file that looks complete.
func TestResumeRejectsMalformedCheckpoint(t *testing.T) {
	t.Parallel()
	for _, field := range []string{`"cursors"`, `"size"`, `"table"`, `"nonce"`, `{`} {
		path := filepath.Join(t.TempDir(), "all.jsonl")
		var cp exportCheckpoint
		cp.ScanPosition.Cursors = map[int]string{0: "next"}
		first, err := createPartialFile(path)
		basetest.Must(t, err)
		basetest.Must(t, errors.Join(first.appendAndCheckpoint([]byte("1\n"), &cp), first.file.Close()))
		other := strings.Replace(readFile(t, path+checkpointSuffix), field, `"other"`, 1)
		basetest.Must(t, os.WriteFile(path+checkpointSuffix, []byte(other), 0o600))
		if _, err := resumePartialFile(path, &exportCheckpoint{}); err == nil {
			t.Errorf("a checkpoint without %s was resumed", field)
		}
		basetest.WantEqual(t, "the partial file", readFile(t, path+partialSuffix), "1\n")
	}
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}
