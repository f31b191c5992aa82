//go:build long

package root_test

import (
	"context"
	"net/http/httptest"
	"os"
	"os/exec"
	"os/signal"
	"strings"
	"syscall"
	"testing"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/root"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/localstack/awstest"
)

// bash stops a loop only if the signal itself ended the command. That must hold even if the signal arrives too late to
// prevent the change, so that the command succeeds.
func TestAnInterruptedCommandEndsWithTheSignal(t *testing.T) {
	if os.Getenv("CLAIMONCE_TEST_AS_PROGRAM") != "" {
		os.Args = strings.Fields("claimonce terminate k -o refund --queued --audit-table audit --reason test --yes")
		root.Main("")
	}
	// A child inherits an ignored SIGINT, as in a background job, unless its parent handles the signal.
	_, stop := signal.NotifyContext(t.Context(), os.Interrupt)
	defer stop()
	basetest.WantEqual(t, "early SIGINT", signalDuringAuditWrite(t, os.Interrupt, true), "signal: interrupt")
	basetest.WantEqual(t, "early SIGTERM", signalDuringAuditWrite(t, syscall.SIGTERM, true), "exit status 130")
	basetest.WantEqual(t, "late SIGINT", signalDuringAuditWrite(t, os.Interrupt, false), "signal: interrupt")
	basetest.WantEqual(t, "late SIGTERM", signalDuringAuditWrite(t, syscall.SIGTERM, false), "exit status 0")
}

// signalDuringAuditWrite runs the test binary as the program, and returns how it ended. It sends sig while the program
// writes the audit entry before its change, or else the one after it.
func signalDuringAuditWrite(t *testing.T, sig os.Signal, beforeChange bool) string {
	t.Helper()
	h := &harness{t: t, server: awstest.New()}
	h.exec("table create --audit-table audit", exitOK)
	server := httptest.NewServer(h.server)
	defer server.Close()
	process := make(chan *os.Process, 1)
	fault := awstest.Throttle("BatchWriteItem").Once() // The retry keeps the program alive until the signal arrives.
	fault.Match = func(c awstest.Call) bool {
		return strings.Contains(string(c.Body), triage.OutcomeIntended) == beforeChange
	}
	fault.Before = func(ctx context.Context, _ awstest.Call) {
		if (<-process).Signal(sig) == nil && beforeChange {
			<-ctx.Done()
		}
	}
	h.server.Inject(fault)
	cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env = []string{
		"CLAIMONCE_TEST_AS_PROGRAM=1", "AWS_ENDPOINT_URL=" + server.URL, "AWS_REGION=us-east-1",
		"AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test",
	}
	basetest.Must(t, cmd.Start())
	process <- cmd.Process
	_ = cmd.Wait() // ProcessState holds the result.
	return cmd.ProcessState.String()
}
