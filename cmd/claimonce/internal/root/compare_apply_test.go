package root_test

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// An incident is a drill whose bank pays but loses its responses, and is then unavailable.
type incident struct {
	*drill

	bank *laggingBank
}

func withIncident(t *testing.T, f func(t *testing.T, in incident)) {
	t.Helper()
	withCLI(t, func(t *testing.T, h *harness) {
		in := incident{newDrill(h, runbook{}, nil), &laggingBank{down: true, failures: map[string][]error{}}}
		in.deploy(func(c *consumer.Config) { c.Handler = in.bank.handler("pay") })
		time.Sleep(time.Hour)
		f(t, in)
	})
}

// payAndFail makes the bank pay each order, and the step return err.
func (in incident) payAndFail(err error, orders ...string) {
	client := in.dedupeClient(dedupe.Config{})
	for _, order := range orders {
		in.bank.failures[order] = []error{err}
		_, _ = dedupe.Do(in.t.Context(), client, keyOf(order), []byte("1"), dedupe.AtMostOnce(),
			func(ctx context.Context, op *dedupe.Operation) (string, error) {
				return dedupe.Step(ctx, op, "pay", func(_ context.Context, key string) (string, error) {
					return in.bank.pay(order, key)
				})
			}, dedupe.Labels(map[string]string{"cents": "1002"}))
	}
}

// overlook allows a retry of orders that were paid, which makes their payments unexpected.
func (in incident) overlook(orders ...string) {
	time.Sleep(time.Hour)
	asOf := listTime()
	in.exec("allow-retry -o refund -t acme --state unknown --step pay --reason wrong --rate 0 --yes --as-of "+asOf+
		" --keys "+in.linesFile("keys.txt", orders...), exitOK)
}

// compareCommand exports the bank's ledger, and returns a command that compares it for the last two days.
func (in incident) compareCommand() string {
	rows := []string{"ID;Status;Reference;Amount"}
	for _, e := range in.bank.ledger {
		rows = append(rows, e.id+";paid;"+e.downstreamKey+";10,02")
	}
	to := listTime()
	return fmt.Sprintf("compare -o refund --step pay --paid Status=paid --from %s --to %s %s",
		time.Now().AddDate(0, 0, -2).UTC().Format(time.DateOnly), to, in.linesFile("bank.csv", rows...))
}

const (
	// Most of these statements have no completed step that could confirm their id column.
	proof     = " --final Status=paid --id-verified --amount Amount=cents/100"
	recordNow = proof + " --reason booked --yes"
	// recordUnlabeled is for records without labels, whose statement has no amounts.
	recordUnlabeled = " --final Status=paid --id-verified --without-amount --reason booked --yes"
)

func TestCompareApplyRecordsAnIncidentWhileWorkersRun(t *testing.T) {
	payments := 1000
	if testing.Short() {
		payments = 10
	}
	withIncident(t, func(t *testing.T, in incident) {
		var orders []string
		for i := range payments {
			orders = append(orders, fmt.Sprint("order-", i))
		}
		in.payAndFail(errResponseLost, orders...)
		in.overlook(orders[:payments/2]...)
		command := in.compareCommand()
		for _, order := range orders {
			in.put(in.queue, "1", queue.DefaultKeyAttribute, order)
		}
		var worker sync.WaitGroup
		worker.Go(func() { in.work(30 * time.Second) })
		code, stdout, stderr := in.run(command + recordNow)
		worker.Wait()
		if code != exitOK || !strings.Contains(stderr, fmt.Sprintln("recorded:", payments)) {
			t.Fatalf("got exit %d, want 0 and %d payments recorded:\n%s%s", code, payments, stdout, stderr)
		}

		in.bank.down = false
		// The worker has dead-lettered some of the unknown payments, and every payment is now recorded.
		in.exec("redrive -o refund -t acme --queue refunds --limit 1000 --yes", exitOK)
		in.drainQueue()
		basetest.WantEqual(t, "payments", len(in.bank.ledger), payments)
		in.wantText("list", "nothing found")
		wantTexts(t, in.exec(command, exitOK), fmt.Sprintf("as recorded: %d steps", payments))
	})
}

func TestCompareApplyPreviewsConfirmsAndAudits(t *testing.T) {
	withIncident(t, func(t *testing.T, in incident) {
		in.payAndFail(errResponseLost, "lost")
		trail := filepath.Join(in.env["XDG_STATE_HOME"], "trail.jsonl")
		command, before := in.compareCommand()+" --audit-file "+trail, in.snapshot()
		wantTexts(t, in.exec(command, exitOK), "--reason TEXT --apply")
		wantTexts(t, in.exec(command+" --yes", exitUsage), "--reason is required")
		command += proof + " --reason ticket-4711"
		wantTexts(t, in.exec(command, exitOK), "1 to record", `re_1         "status=paid"  10,02`,
			"the handler resumes", "Nothing was changed")
		wantTexts(t, in.exec(command+" --json", exitOK), `"action":"planned"`)
		in.input = "no\n"
		in.exec(command+" --apply", exitRejected)
		basetest.WantEqual(t, "the table", in.snapshot(), before)

		in.input = "yes\n"
		wantTexts(t, in.exec(command+" --apply", exitOK), "recorded: 1", "redrive KEY...")
		basetest.WantEqual(t, "the id", in.wantState(keyOf("lost"), store.StateRetryable).Steps[0].ProviderID, "re_1")
		wantTexts(t, readFile(t, trail), `"resolve"`, "ticket-4711", `"ann"`)
		basetest.WantEqual(t, "audit entries", strings.Count(readFile(t, trail), "\n"), 2)
	})
}

func TestCompareApplyChangesNothingForAnotherStatement(t *testing.T) {
	withIncident(t, func(t *testing.T, in incident) {
		in.runStep("charge", "lost", "ch_1", nil)
		in.harness.refund("older", "", dedupe.Permanent(errReset))
		time.Sleep(5 * day)
		in.payAndFail(errResponseLost, "lost")
		command := in.compareCommand() + recordNow
		time.Sleep(5 * day)
		before := in.snapshot()
		for flags, want := range map[string]string{
			" -o charge":                         "Nothing was recorded",
			" -t other":                          "Nothing was recorded",
			" --from 2000-01-01 --to 2000-01-04": "did not run in the statement's period",
			" --from 2000-01-08 --to 2000-01-11": "Nothing was recorded",
			" --amount Amount=total":             "Nothing was recorded",
		} {
			code, stdout, stderr := in.run(command + flags)
			wantTexts(t, stdout+stderr, want)
			if code == exitOK || in.snapshot() != before {
				t.Fatalf("%s: got exit %d, want a failure and no change:\n%s%s", flags, code, stdout, stderr)
			}
		}
		wantTexts(t, in.exec(command+" --amount Amount=cents", exitDiscrepancies),
			"wrong_amount", "the statement has 10,02, but the record has cents=1002", "0 to record, 1 to skip")
		basetest.WantEqual(t, "the table", in.snapshot(), before)
		wantTexts(t, in.exec(command+" --amount Amount=cents/100", exitOK), "recorded: 1")
	})
}

// The test ends by following "Record a payment by hand" in docs/reconciliation.md.
func TestCompareApplyLeavesPaymentsWithoutOneSafeAnswer(t *testing.T) {
	withIncident(t, func(t *testing.T, in incident) {
		in.payAndFail(dedupe.NotCommitted(errReset), "dropped")
		in.payAndFail(dedupe.Permanent(errReset), "failed")
		in.payAndFail(errResponseLost, "terminated", "twice")
		in.overlook("twice")
		in.payAndFail(errResponseLost, "twice")
		in.exec("terminate terminated -o refund -t acme --verified --reason wrong --yes", exitOK)
		command, before := in.compareCommand(), in.snapshot()
		wantTexts(t, in.exec(command+recordNow, exitDiscrepancies), "0 to record, 3 to skip",
			"stop the workers now", "has already ended", "a retry may pay yet again", "4 discrepancies still to fix")
		basetest.WantEqual(t, "the table", in.snapshot(), before)

		in.recordPayment("twice", "re_4")
		for _, order := range []string{"dropped", "failed", "terminated"} {
			in.exec("resolve "+order+" -o refund -t acme --skip-steps --reason booked --apply", exitOK)
		}
		in.bank.down = false
		for _, order := range []string{"dropped", "failed", "terminated", "twice"} {
			in.send(order)
		}
		in.drainQueue()
		basetest.WantEqual(t, "payments", len(in.bank.ledger), 5)
	})
}

func TestCompareApplyDoesNotResumeAHandlerThatSkippedAStep(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.runSteps("a", dedupe.SameKey(day), nil, errResponseLost)
		h.runSteps("a", dedupe.SameKey(day), nil)
		h.input = "id,status,reference\nre_1,paid," + store.Record{Key: keyOf("a")}.DownstreamKey("pay-0", 0) + "\n"
		time.Sleep(3 * day)
		before := h.snapshot()
		wantTexts(t, h.exec("compare -o refund -"+twoDays+recordUnlabeled, exitRejected), "a-success-was-rejected")
		basetest.WantEqual(t, "the table", h.snapshot(), before)
	})
}

func TestCompareApplyCompletesUnknownAndFailedCalls(t *testing.T) {
	withBank(t, func(t *testing.T, b *bank) {
		b.order("lost", 100, errResponseLost)
		b.order("failed", 200, dedupe.Permanent(errResponseLost))
		b.wantStatus("failed", dedupe.StateFailed)
		b.input = fmt.Sprintf("id,reference,status\nre_1,%s,paid\nre_2,%s,paid\n", b.keys[0], b.keys[1])
		time.Sleep(3 * day)
		wantTexts(t, b.exec("compare -"+twoDays+recordUnlabeled, exitOK), "recorded: 2", "ordered again")
		b.order("lost", 100)
		b.wantStatus("lost", dedupe.StateCompleted)
		b.wantStatus("failed", dedupe.StateCompleted)
		b.wantPaid(100, 200)
		wantTexts(t, b.exec("compare - --paid status=paid"+twoDays, exitOK), "as recorded: 2 steps")
	})
}

// A readerFunc lets a test act while a command waits for confirmation.
type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

func TestCompareApplyChecksEachRecordAgainAfterConfirmation(t *testing.T) {
	withIncident(t, func(t *testing.T, in incident) {
		in.payAndFail(errResponseLost, "retried", "terminated", "resolved", "repaid")
		command := in.compareCommand()
		in.in = readerFunc(func(p []byte) (int, error) {
			in.in = nil
			in.overlook("retried")
			in.exec("terminate terminated -o refund -t acme --verified --reason wrong --yes", exitOK)
			in.recordPayment("resolved", "re_3")
			in.recordPayment("repaid", "re_9")
			return copy(p, "yes\n"), nil
		})
		wantTexts(t, in.exec(command+proof+" --reason booked --apply", exitRejected),
			"recorded: 1", "has already ended", "completed with another id", "above: 2")
		rec := in.wantState(keyOf("retried"), store.StateRetryable)
		basetest.WantEqual(t, "the step", rec.Steps[0].State, store.StepCompleted)
		in.wantState(keyOf("terminated"), store.StateTerminated)
	})
}

func TestCompareApplyShowsProgressAndContinuesAfterAnInterruption(t *testing.T) {
	withIncident(t, func(t *testing.T, in incident) {
		in.payAndFail(errResponseLost, "a", "b", "c", "d", "e", "f")
		command := in.compareCommand() + recordNow
		wantTexts(t, in.interruptAfter(110*time.Second, command+" --rate 4"), "payments recorded so far")
		out := in.exec(command, exitOK)
		wantTexts(t, out, "to record, 0 to skip", "recorded: ")
		in.wantAbsent(out, "recorded: 6")
		wantTexts(t, in.exec(command, exitOK), "as recorded: 6 steps", "0 to record")
	})
}

func TestCompareRejectsIncompleteAmountAndApplyFlags(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		for flags, want := range map[string]string{
			"--amount=":                         "needs a column and a label",
			"--amount Amount":                   "needs a column and a label",
			"--amount Amount=cents/0":           "power of ten",
			"--amount Amount/12=cents":          "power of ten",
			"--reason x --yes":                  "--from and --to",
			"--paid id=1 --keys keys --yes":     "cannot be used with --keys",
			"--paid Stato=* --keys keys":        "needs --paid with each value",
			"--final Stato=*":                   "the exact value",
			"--final Stato=":                    "the exact value",
			"--final s=a --declined S=A":        "in both",
			"--reason x --amount a=b" + twoDays: "--final Status=paid",
			"--reason x --final s=a" + twoDays:  "--without-amount",
		} {
			wantTexts(t, h.exec("compare -o refund - "+flags, exitUsage), want)
		}
	})
}
