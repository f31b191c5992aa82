package basetest

import (
	"fmt"
	"os"
	"testing"
)

// AddSummaryLine adds a line to the file that CLAIMONCE_SUMMARY_TABLE names. CI prints that file after its long fault
// tests, to show their figures in one place. AddSummaryLine does nothing if that is unset, or if the test has failed.
func AddSummaryLine(tb testing.TB, format string, args ...any) {
	tb.Helper()
	if !tb.Failed() {
		appendSummary(tb, fmt.Sprintf(format+"\n", args...))
	}
}

// AddSummaryTable logs whole lines, and adds them to that file even if the test has failed.
func AddSummaryTable(tb testing.TB, text string) {
	tb.Helper()
	tb.Log("\n" + text)
	appendSummary(tb, text)
}

func appendSummary(tb testing.TB, text string) {
	tb.Helper()
	path := os.Getenv("CLAIMONCE_SUMMARY_TABLE")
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
