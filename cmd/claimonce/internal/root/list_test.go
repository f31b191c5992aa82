package root_test

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/recordjson"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
)

func TestSuggestedCommandsIncludeTheTableFlag(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.env["CLAIMONCE_TABLE"] = "another"
		h.seed("lost", true, errReset)
		for _, line := range []string{"list", "inspect lost -o refund -t acme"} {
			out := h.exec(line+" --table claimonce", exitOK)
			commands := regexp.MustCompile(`claimonce [a-z].*`).FindAllString(out, -1)
			if len(commands) == 0 {
				t.Errorf("%s: no suggested command found in %s", line, out)
			}
			for _, command := range commands {
				wantTexts(t, command, "--table claimonce")
			}
		}
	})
}

func TestListByState(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("old", false, dedupe.NotCommitted(errReset))
		h.seed("lost", true, errReset)
		time.Sleep(48 * time.Hour)
		h.seed("new", false, dedupe.NotCommitted(errReset))
		h.seed("done", false, nil)
		for line, want := range map[string]string{
			"--state retryable":                   "old new",
			"--state retryable --older-than 1d":   "old",
			"--state retryable --limit 1":         "?",
			"--state unknown":                     "lost",
			"--state unknown --older-than 3d":     "",
			"--state completed":                   "done",
			"--state failed":                      "",
			"--state completed --operation other": "",
			"":                                    "lost",
		} {
			code, out, errs := h.run("list --json " + line)
			if code != exitOK || (errs != "") != (strings.HasSuffix(line, "other") || want == "?") {
				t.Fatalf("%s: got exit %d and %q, want exit 0 and a warning only for a typo or limit", line, code, errs)
			}
			got := map[string]bool{}
			for l := range strings.Lines(out) {
				var v recordjson.Record
				if err := json.Unmarshal([]byte(l), &v); err != nil {
					t.Fatalf("%s: %q: %v", line, l, err)
				}
				got[v.Key] = true
			}
			if want == "?" {
				if len(got) != 1 {
					t.Errorf("%s: got %v, want one", line, got)
				}
				continue
			}
			if len(got) != len(strings.Fields(want)) {
				t.Errorf("%s: got %v, want %s", line, got, want)
			}
			for id := range strings.FieldsSeq(want) {
				if !got[id] {
					t.Errorf("%s: got %v, want %s", line, got, want)
				}
			}
		}
		if out := h.exec("list --state retryable --limit 1", 0); !strings.Contains(out, "there are more") {
			t.Errorf("got %q, want it to say that there are more", out)
		}
		h.wantText("list --state retryable", "WAITING")
		h.wantNoText("list --state completed", "WAITING")
	})
}

func TestEmptyListNamesTheOperationAndTenantThatLimitedIt(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		seeJobs := func(flags string) string {
			return "Failed jobs are dead letters, and are not listed here. To see them:\n" +
				"  claimonce dead-letters " + flags + "--queue QUEUE\n  " + cli.KafkaFlagsNote
		}
		for _, c := range []struct{ fromEnv, flags, stdout, stderr string }{
			{stdout: "nothing found", stderr: seeJobs("")},
			{flags: "-t acme", stdout: `nothing found for the tenant "acme"`, stderr: seeJobs("-t acme ")},
			{flags: "-o mail", stdout: `nothing found for the operation "mail"`, stderr: seeJobs("-o mail ")},
			{flags: "-t acme --state failed", stdout: `nothing found for the tenant "acme"`},
			{fromEnv: "mail", stdout: `nothing found for the operation "mail"`, stderr: seeJobs("-o mail ")},
			{
				fromEnv: "mail", flags: "-t acme", stderr: seeJobs("-o mail -t acme "),
				stdout: `nothing found for the operation "mail" and the tenant "acme"`,
			},
			{flags: "--json"},
			{fromEnv: "mail", flags: "--json", stderr: `nothing found for the operation "mail"`},
		} {
			h.env["CLAIMONCE_OPERATION"] = c.fromEnv
			code, stdout, stderr := h.run("list " + c.flags)
			if code != exitOK || strings.TrimSpace(stdout) != c.stdout || strings.TrimSpace(stderr) != c.stderr {
				t.Errorf("got exit %d, stdout %q and stderr %q, want exit 0 and %+v", code, stdout, stderr, c)
			}
		}
	})
}

func TestTheAttentionListStartsWithUnknownOutcomes(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		for _, id := range []string{"old-1", "old-2"} {
			h.seed(id, true, errReset)
			h.exec("allow-retry "+id+" -o refund -t acme --reason unpaid --yes", 0)
		}
		time.Sleep(time.Hour)
		h.seed("lost", true, errReset)
		h.wantText("list --limit 2", "refund     lost", "refund     old-", "there are more")
		_, _, stderr := h.run("list --limit 2 --json")
		wantTexts(t, stderr, "there are more")
	})
}

// An onWrite is a fake stdout that calls the function for each write.
type onWrite func()

func (f onWrite) Write(p []byte) (int, error) {
	f()
	return len(p), nil
}

// Holding every record until the end would take gigabytes for a long list.
func TestListPrintsJSONLinesBeforeItHasReadEveryRecord(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		for i := range 17 { // One more than list reads at once.
			h.seed(fmt.Sprint("order-", i), true, errReset)
		}
		h.server.ResetCalls()
		var reads []int
		h.out = onWrite(func() { reads = append(reads, h.server.CallCount("GetItem")) })
		h.exec("list --json", exitOK)
		if len(reads) != 17 || reads[15] >= reads[16] {
			t.Errorf("got lines after %v reads, want a read between the last two lines", reads)
		}
	})
}

func TestListReadsRecordsConcurrentlyUntilTheTableFails(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		for i := range 15 {
			h.seed(fmt.Sprint("order-", i), true, errReset)
			time.Sleep(time.Minute)
		}
		time.Sleep(time.Hour)
		slowReads := awstest.Delay("GetItem", time.Second, 0)
		removeDelay := h.server.Inject(slowReads)
		h.server.ResetCalls()
		want := h.exec("list --json", exitOK)
		basetest.WantEqual(t, "time between the reads", h.callSpan("GetItem"), 0)

		h.server.ResetCalls()
		removeDelay() // It would shadow the failure.
		h.server.Inject(awstest.FailBefore("GetItem", 400, "ErrorThatTheSDKDoesNotRetry").Once())
		h.server.Inject(slowReads)
		basetest.WantEqual(t, "records", strings.Count(h.exec("list --json", exitOK), "order-"),
			strings.Count(want, "order-"))
		if got := h.callSpan("GetItem"); got < 14*time.Second {
			t.Errorf("got 15 reads within %v after an error, want one per second", got)
		}
	})
}
