package basetest

import (
	"fmt"
	"os"
	"testing"
)

// AddSummaryLine appends a line to the file named by CLAIMONCE_SUMMARY_TABLE. CI prints that file after the long fault
// tests to show their results in one place. AddSummaryLine does nothing if the variable is unset or the test failed.
func AddSummaryLine(tb testing.TB, format string, args ...any) {
	tb.Helper()
	if !tb.Failed() {
		appendSummary(tb, fmt.Sprintf(format+"\n", args...))
	}
}

// AddSummaryTable logs text, which must end in a newline, and appends it to the summary file. Unlike [AddSummaryLine],
// it does so even if the test failed.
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
