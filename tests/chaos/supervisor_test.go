//go:build long

package main

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/subprocess"
)

func TestSupervisorReportsCrashes(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		name, script string
		exiting      bool
		want         string // empty if the exit is not a crash
	}{
		{"returns early", "exit 0", false, "exit status 0"},
		{"fails", "exit 1", false, "exit status 1"},
		{"is killed by another program", "kill -KILL $$", false, "signal: killed"},
		{"panics during shutdown", "exit 2", true, "exit status 2"},
		{"shuts down", "exit 0", true, ""},
		{"is killed by the supervisor", "kill -KILL $$", true, ""},
	} {
		t.Run(tc.name, func(t *testing.T) {
			t.Parallel()
			var stderr strings.Builder
			s := &workerSupervisor{dir: t.TempDir(), reports: newWorkerReports(), stderr: &stderr, closed: true}
			if err := os.WriteFile(s.logPath(0), []byte("last log line\n"), 0o600); err != nil {
				t.Fatal(err)
			}
			child := subprocess.StartInTest(t, exec.CommandContext(t.Context(), "sh", "-c", tc.script))
			s.reaped.Add(1)
			s.watchAndRestart(&workerProcess{child: child, exiting: tc.exiting})

			if got := strings.Join(s.crashes, ", "); got != tc.want {
				t.Errorf("crashes are %q, want %q", got, tc.want)
			}
			printed := stderr.String()
			if tc.want != "" && (!strings.Contains(printed, tc.want) || !strings.Contains(printed, "last log line")) {
				t.Errorf("printed %q, want the exit status and the end of the log", printed)
			}
		})
	}
}
