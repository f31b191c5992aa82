package main

import (
	"strings"
	"testing"
	"testing/synctest"
)

func outputOf(t *testing.T, args ...string) string {
	t.Helper()
	var out strings.Builder
	synctest.Test(t, func(t *testing.T) {
		if err := run(t.Context(), args, &out); err != nil {
			t.Fatalf("run failed: %v; output:\n%s", err, &out)
		}
	})
	return out.String()
}

func TestJSONPrintsOnlyTheCounts(t *testing.T) {
	t.Parallel()
	const want = `{"payouts":2,"double_effects":0,"lost":0,"unknown":0,`
	if got := outputOf(t, "-json", "-payouts", "2"); !strings.HasPrefix(got, want) || strings.Count(got, "\n") != 1 {
		t.Errorf("got %q, want one line that starts with %s", got, want)
	}
}

func TestRunWithoutFlagsEndsWithTheCounts(t *testing.T) {
	if testing.Short() {
		t.Skip("left to the nightly run: run it without -short")
	}
	t.Parallel()
	const want = "\n" + `{"payouts":6,"double_effects":0,"lost":0,"unknown":0,"paid_again":2}` + "\n"
	if got := outputOf(t); !strings.HasSuffix(got, want) {
		t.Errorf("got\n%s\nwant it to end with %s", got, want)
	}
}
