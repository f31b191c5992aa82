package basetest

import (
	"fmt"
	"os"
	"testing"
)

// ProofLine adds a line to the file that CLAIMONCE_PROOF_TABLE names.
// It does nothing if that is unset, or if the test has failed.
func ProofLine(tb testing.TB, format string, args ...any) {
	tb.Helper()
	if !tb.Failed() {
		add(tb, fmt.Sprintf(format+"\n", args...))
	}
}

// ProofTable logs whole lines for people, and adds them to that file even if the test has failed.
func ProofTable(tb testing.TB, text string) {
	tb.Helper()
	tb.Log("\n" + text)
	add(tb, text)
}

func add(tb testing.TB, text string) {
	tb.Helper()
	path := os.Getenv("CLAIMONCE_PROOF_TABLE")
	if path == "" {
		return
	}
	f, err := os.OpenFile(path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600) //nolint:gosec // the file that CI names
	if err != nil {
		tb.Fatal(err)
	}
	if _, err = f.WriteString(text); err != nil {
		tb.Error(err)
	}
	if err := f.Close(); err != nil {
		tb.Error(err)
	}
}
