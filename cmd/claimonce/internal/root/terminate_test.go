package root_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store"
)

// exhaustJob uses up the attempts of a job that is safe to repeat.
func (h *harness) exhaustJob(id string) {
	_, _ = dedupe.Do(h.t.Context(), h.dedupeClient(dedupe.Config{MaxAttempts: 1}), keyOf(id), []byte("1"),
		dedupe.AtLeastOnce(), func(context.Context, *dedupe.Operation) (int, error) { return 0, errReset })
	time.Sleep(time.Minute)
}

// exhaustPayment uses up the attempts of a payment that may have been made.
func (h *harness) exhaustPayment(id string) {
	_, _ = dedupe.Do(h.t.Context(), h.dedupeClient(dedupe.Config{MaxAttempts: 1}), keyOf(id), []byte("1"),
		dedupe.SameKey(24*time.Hour), func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) { return "", errReset })
		})
	time.Sleep(time.Minute)
}

// timeOutAtSlowBank creates a payment with an unknown outcome that may take up to an hour to appear in the provider's
// search results.
func (h *harness) timeOutAtSlowBank(key dedupe.Key) {
	find := func(context.Context, reconcile.Query) (string, bool, error) { return "", false, errReset }
	_, _ = dedupe.Do(h.t.Context(), h.dedupeClient(dedupe.Config{}), key, []byte("1"),
		reconcile.Lookup(time.Hour, reconcile.Step("pay", find)),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) { return "", errReset })
		})
}

func (h *harness) wantListed(id string, want bool) {
	h.t.Helper()
	state := store.StateTerminated
	if want {
		state = store.StateRetryable
	}
	if got := h.wantState(keyOf(id), state).Attention.Reasons != 0; got != want {
		h.t.Errorf("%s is on the attention list: %t, want %t", id, got, want)
	}
}

func TestTerminateExhaustedSkipsPaymentsWithUnknownOutcome(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		const terminate = "terminate --exhausted -o refund --reason unwanted"
		h.exhaustPayment("payment")
		h.exhaustJob("job-1")
		h.exhaustJob("job-2")
		time.Sleep(48 * time.Hour)
		h.exhaustJob("job-3")

		h.exec(terminate+" -t other --yes", 0)
		h.exec(terminate+" --older-than 1d", 0)
		h.exec(terminate+" --older-than 1d --json", 0)
		h.interactive, h.input = true, "no\n"
		h.exec(terminate+" --apply", exitRejected)
		h.wantListed("job-1", true)

		h.input = "yes\n"
		h.exec(terminate+" --limit 1 --apply", exitRejected)
		h.wantListed("job-2", true)
		h.exec(terminate+" --older-than 1d --yes --json", exitRejected)
		for id, listed := range map[string]bool{"payment": true, "job-1": false, "job-2": false, "job-3": true} {
			h.wantListed(id, listed)
		}

		h.exec("terminate payment -o refund -t acme --reason not~paid --verified --yes", 0)
		h.exec(terminate+" --yes", 0)
		h.wantListed("job-3", false)
		h.golden("terminate-exhausted")
	})
}

func TestBulkTerminateRejectsMissingOrConflictingFlags(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.exhaustJob("job")
		for line, says := range map[string]string{
			"-o refund --reason x":                              "specify one operation by its key",
			"job -o refund -t acme --reason x --older-than 1d":  "--older-than needs --exhausted",
			"--exhausted job -o refund --reason x":              "takes no KEY",
			"--exhausted -o refund --reason x --if-revision r1": "--if-revision",
			"--exhausted --reason x":                            "--operation",
			"--exhausted -o refund":                             "--reason",
			"--exhausted -o refund --reason x --limit 0":        "--limit",
		} {
			if out := h.exec("terminate --yes "+line, exitUsage); !strings.Contains(out, says) {
				t.Errorf("terminate %s: %q does not contain %q", line, out, says)
			}
		}
		h.wantListed("job", true)
	})
}

func TestInspectSuggestsBulkTerminateOnlyForRepeatableJobs(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		const inspectJob, doubt = "inspect job -o refund -t acme", "may have taken effect"
		h.exhaustJob("job")
		h.exhaustPayment("payment")
		payment := h.exec("inspect payment -o refund -t acme", 0)
		if !strings.Contains(payment, doubt) || strings.Contains(payment, "--exhausted") {
			t.Errorf("got %s, want a warning that it may have taken effect, and no mention of --exhausted", payment)
		}
		job := h.exec(inspectJob, 0)
		if strings.Contains(job, doubt) || !strings.Contains(job, "\nIf its message is a dead letter:") {
			t.Errorf("got %s, want no warning about a possible effect, and redrive advice only for a dead letter", job)
		}

		h.exec(nextCommand(t, job)+" --yes", exitRejected) // The payment is skipped.
		h.wantListed("job", false)
		expires := h.wantState(keyOf("job"), store.StateTerminated).ExpiresAt
		h.wantText(inspectJob, "An operator terminated it", expires.Format(time.RFC3339))
	})
}

func TestRedriveDoesNotFlagJobThatIsSafeToRepeat(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.change = func(c *consumer.Config) {
			c.Recovery = dedupe.AtLeastOnce()
			c.Handler = consumer.Job(func(context.Context, any) error { return errReset })
		}
		s.send("job")
		s.work(time.Hour)
		if out := h.exec("redrive "+onSQS, 0); !strings.Contains(out, "1 to redrive") || strings.Contains(out, "!") {
			t.Errorf("got %s, want one dead letter that is not marked with !", out)
		}
	})
}

func TestInspectExplainsWhatToCheckWhenSuggestingVerifiedFlag(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.exhaustPayment("in-doubt")
		h.seed("allowed", true, errReset)
		h.exec("allow-retry allowed -o refund -t acme --reason unpaid --yes", 0)
		h.seed("partial", true, errReset)
		h.exec("resolve partial -o refund -t acme --step charge --provider-id re_1 --reason paid --yes", 0)
		for id, finding := range map[string]string{
			"in-doubt": "no effect", "allowed": "no effect", "partial": "no effect beyond the completed steps",
		} {
			const checked = "You have stopped its workers and then asked the provider, and it shows "
			h.wantText("inspect -o refund -t acme "+id, checked+finding+
				":\n  claimonce terminate "+id+" -o refund -t acme --reason '…' --verified\n")
		}
		h.exhaustJob("job")
		h.wantText("inspect job -o refund -t acme", "claimonce terminate job -o refund -t acme --reason '…'\n")
	})
}

func TestTerminateQueuedRejectsAmbiguousOrMalformedKeys(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		const terminate = "terminate --queued --reason wrong --yes "
		before := h.snapshot()
		wantTexts(t, h.exec(terminate+"order-1", exitUsage), "--operation")
		wantTexts(t, h.exec(terminate+"-o refund order-1~", exitUsage), "ends with a space")
		wantTexts(t, h.exec(terminate+"-o refund 4:acme6:refundorder-1", exitUsage), "a key or a full id")
		h.exec(terminate+"-t other 4:acme6:refundorder-1", exitUsage)
		h.exec(terminate+"-o refund hash:af23161d126f788c", exitNotFound)
		if h.snapshot() != before {
			t.Error("a rejected command changed the table")
		}
		h.wantText(terminate+"-o refund -t acme order#1 --json", "misspelled")
		h.wantText("list --state terminated --json", `"key":"order#1"`, `"imported":true`)
	})
}

func TestCommandsWarnOfPossibleEffectAfterGiveUp(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		const doubt = "may have taken effect"
		s, failure := newRefundApp(h), errReset
		s.change = func(c *consumer.Config) {
			c.Recovery = dedupe.AtLeastOnce()
			c.Handler = consumer.Job(func(context.Context, any) error { return dedupe.GiveUp(failure, nil) })
		}
		s.send("job")
		s.work(time.Minute)
		h.wantText("inspect job -o refund -t acme", "terminated, given up", doubt, "may have told")
		wantTexts(t, h.exec("redrive --yes "+onSQS, exitRejected), doubt, "claimonce inspect")
		h.wantText("allow-retry job -o refund -t acme --reason asked --yes", doubt, "may have told")
		h.exec("redrive --yes "+onSQS, 0)

		failure = dedupe.NotCommitted(errors.New("bad template"))
		s.work(time.Minute)
		h.wantState(keyOf("job"), store.StateTerminated)
	})
}

func TestTerminationBeforeMaxLatencyOnlyStopsThePayment(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		const payment = " payment -o refund -t acme"
		h.timeOutAtSlowBank(keyOf("payment"))
		time.Sleep(3 * time.Minute)
		h.exec("inspect"+payment, 0)
		h.exec("allow-retry"+payment+" --reason not~found --yes", exitRejected)
		h.exec("terminate"+payment+" --reason fraud --yes", exitRejected)
		h.exec("terminate"+payment+" --reason fraud --verified --yes", exitRejected)
		h.exec("allow-retry"+payment+" --reason not~found", exitRejected)

		time.Sleep(time.Hour)
		h.exec("list", 0)
		h.exec("inspect"+payment, 0)
		// Simulate a script that retries the same command.
		h.exec("terminate"+payment+" --reason fraud --verified --yes", exitRejected)
		h.exec("list", 0)
		printed := h.revFlag("payment")[:len(" --if-revision 12345678")]
		h.exec("terminate"+payment+" --reason not~found --verified --yes"+printed, 0)
		h.wantListed("payment", false)
		h.golden("terminate-early")
	})
}

func TestCommandPrintedBeforeMaxLatencyIsRejectedAfterward(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		h.timeOutAtSlowBank(keyOf("payment"))
		printed := "terminate payment -o refund -t acme --reason fraud --verified --yes" + h.revFlag("payment")
		time.Sleep(2 * time.Hour)
		h.exec(printed, exitRejected)
		h.wantState(keyOf("payment"), store.StateUnknown)
	})
}

func TestExportCountsAnEarlyTerminationAsUnfinished(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.timeOutAtSlowBank(keyOf("payment"))
		h.exec("terminate payment -o refund -t acme --reason fraud --verified --yes", exitRejected)
		for flags, want := range map[string]bool{"-o refund": false, "-o refund --unfinished": true} {
			text, _ := h.export(flags, "all.jsonl")
			_, got := linesByKey(t, text)["payment"]
			if got != want {
				t.Errorf("%s: exported is %v, want %v", flags, got, want)
			}
		}
	})
}
