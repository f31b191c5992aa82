//go:build long

package consumertest_test

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/consumer/consumertest"
)

// EveryCrash must never pass without having injected its crashes. The cases run in child processes because most of them
// are expected to fail.
func TestEveryCrashCannotPassWithoutInjectingCrashes(t *testing.T) {
	t.Parallel()
	shared := 0
	tests := map[string]func(*testing.T, *consumertest.Worker){
		"call t.Parallel before": func(t *testing.T, w *consumertest.Worker) { t.Parallel() },
		"found no crash points":  func(t *testing.T, w *consumertest.Worker) {},
		"never reached its crash": func(t *testing.T, w *consumertest.Worker) {
			if shared++; shared == 1 {
				w.Run(config(&fakeBank{}), payout)
			}
		},
		"--- PASS: " + t.Name() + "/crash_after_the_claim": func(t *testing.T, w *consumertest.Worker) {
			w.Run(config(&fakeBank{}), payout)
		},
	}
	if test := tests[os.Getenv("CONSUMERTEST_CASE")]; test != nil {
		consumertest.EveryCrash(t, test)
		return
	}
	for want := range tests {
		run, passes := t.Name(), strings.HasPrefix(want, "--- PASS")
		if passes {
			run += "/after_the_claim" // This filters out the subtest that discovers the crash points.
		}
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.v", "-test.run", run)
		child.Env = append(os.Environ(), "CONSUMERTEST_CASE="+want)
		if out, err := child.CombinedOutput(); (err == nil) != passes || !strings.Contains(string(out), want) {
			t.Errorf("got error %v and the following output, want it to contain %q:\n%s", err, want, out)
		}
	}
}
