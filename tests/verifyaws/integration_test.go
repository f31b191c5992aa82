//go:build integration

package main

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/subprocess"
)

// unrelatedNames are the names of queues and tables that exist before the run.
var unrelatedNames = []string{"accounts", "claimonce-verify-anotherrun-1", "payments"}

// command creates the unrelated resources, and returns a command that runs verifyaws -library in the account. The
// environment has settings that the flags must override, in the child processes too.
func (a *simulatedAccount) command(args ...string) *exec.Cmd {
	a.Helper()
	for _, name := range unrelatedNames {
		a.createQueueAndTable(name)
	}
	program := filepath.Join(a.TempDir(), "verifyaws")
	a.runGo("build", "-o", program, "./tests/verifyaws")
	// Download the modules now, because the command has no network access.
	a.runGo("list", "-deps", "-test", "-tags=integration", "./adapters/sqs", "./store/dynamo", "./examples/worker")
	args = append(args, "-library", "-yes", "-endpoint", a.url, "-region", accountRegion)
	cmd := exec.CommandContext(a.Context(), program, args...)
	cmd.Dir = "../.."
	cmd.Env = slices.DeleteFunc(os.Environ(), func(pair string) bool { return strings.HasPrefix(pair, "AWS_") })
	cmd.Env = append(cmd.Env, "AWS_ACCESS_KEY_ID="+accountKey, "AWS_SECRET_ACCESS_KEY=made-up",
		"AWS_CA_BUNDLE="+a.caFile, "AWS_CONFIG_FILE="+os.DevNull, "AWS_SHARED_CREDENTIALS_FILE="+os.DevNull,
		"AWS_REGION=eu-west-1", "AWS_ENDPOINT_URL_SQS=http://127.0.0.1:1", "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true")
	// This proxy refuses connections, so a client that ignores -endpoint cannot reach AWS. Loopback calls bypass it.
	cmd.Env = append(cmd.Env, "HTTPS_PROXY=http://127.0.0.1:1", "NO_PROXY=", "no_proxy=")
	return cmd
}

func (a *simulatedAccount) runGo(args ...string) {
	a.Helper()
	cmd := exec.CommandContext(a.Context(), "go", args...)
	cmd.Dir, cmd.Stderr = "../..", a.Output()
	basetest.Must(a, cmd.Run())
}

func TestLibraryPassesInSimulatedAccount(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	a := newSimulatedAccount(t)
	longestPrefix := "claimonce-verify-" + strings.Repeat("x", 23)
	cmd := a.command("-prefix", longestPrefix)
	var out bytes.Buffer
	cmd.Stdout = io.MultiWriter(&out, t.Output())
	cmd.Stderr = cmd.Stdout
	const summary = "3 library checks on a custom endpoint: 3 passed, 0 failed"
	if err := cmd.Run(); err != nil || !strings.Contains(out.String(), summary) {
		t.Errorf("got %v, want success and the line %q", err, summary)
	}
	a.wantOnly(unrelatedNames...)
	tables, queues, usd := a.totals()
	t.Logf("%d tables, %d queues, %d calls, %.3f USD", tables, queues, a.server.CallCount(""), usd)
	if want := (options{library: true}).estimate(); tables != want.tables || queues > want.queues || usd > want.usd {
		t.Errorf("the run does not match the estimate in the prompt: %+v", want)
	}
}

// Only the command gets the signals, so it has to stop the suite itself. Its output is closed first, as happens when
// Ctrl-C ends both programs in "make verify-aws | tee log".
func TestInterruptStopsSuiteAndCleansUp(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	a := newSimulatedAccount(t)
	cmd := a.command()
	stdout, err := cmd.StdoutPipe()
	basetest.Must(t, err)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	p := subprocess.StartInTest(t, cmd)
	queuesOfFacts := options{}.estimate().queues
	for a.server.CallCount("CreateQueue") < queuesOfFacts+20 {
		select {
		case <-p.Done():
			t.Fatalf("the command exited before the SQS suite created its queues: %v\n%s", p.Wait(), &stderr)
		case <-time.After(10 * time.Millisecond):
		}
	}
	basetest.Must(t, stdout.Close())
	basetest.Must(t, p.Signal(syscall.SIGHUP))
	basetest.Must(t, p.Signal(os.Interrupt))
	const want = "interrupted; the created resources were deleted"
	if err := p.Wait(); err == nil || !strings.Contains(stderr.String(), want) {
		t.Errorf("got %v and %q, want a failure with %q", err, &stderr, want)
	}
	if syscall.Kill(-p.PID(), syscall.SIGKILL) == nil {
		t.Error("a child process was still running after the command exited")
	}
	if tables, queues, _ := a.totals(); tables > 1 || queues > queuesOfFacts+100 {
		t.Errorf("got %d tables and %d queues, want the run to stop early in the SQS suite", tables, queues)
	}
	a.wantOnly(unrelatedNames...)
}
