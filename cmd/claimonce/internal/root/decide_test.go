package root_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
)

func keyOf(id string) dedupe.Key { return dedupe.Key{Tenant: "acme", Operation: "refund", ID: id} }

// seed creates or updates a record by running a handler that returns the given error, which may be nil. If begin is
// true, the error comes from a "charge" step, so an unclassified error leaves the outcome unknown.
func (h *harness) seed(id string, begin bool, fails error) {
	h.t.Helper()
	_, err := dedupetest.Do(h.t.Context(), h.dedupeClient(dedupe.Config{}), keyOf(id), []byte("1"),
		func(ctx context.Context, op *dedupe.Operation) (int, error) {
			if begin {
				return dedupetest.RunAsOnlyStep(ctx, op, "charge",
					func(context.Context, string) (int, error) { return 1, fails })
			}
			return 1, fails
		})
	if (err == nil) != (fails == nil) {
		h.t.Fatalf("%s: got %v", id, err)
	}
}

var errReset = errors.New("connection reset\x1b[2J")

// This test follows an on-call operator who lists, inspects and resolves operations with unknown outcomes until none
// need attention.
func TestUnknownOutcomeCanBeListedInspectedAndResolved(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("order-17", true, errReset)
		time.Sleep(20 * time.Minute)
		h.seed("order-18", true, errReset)
		h.seed("order-19", false, nil)
		time.Sleep(10 * time.Minute)
		h.exec("list", 0)
		h.exec("inspect 4:acme6:refundorder-17", 0)
		const paid = "resolve 4:acme6:refundorder-17 --step charge --provider-id re_91 --reason it's~listed"
		h.exec(paid, 0)
		h.wantState(keyOf("order-17"), store.StateUnknown)
		h.exec(paid+" --yes", 0)
		h.exec("list", 0)
		h.exec("inspect 4:acme6:refundorder-17", 0)
		h.seed("order-17", true, nil) // Simulate a redelivery.
		h.wantState(keyOf("order-17"), store.StateCompleted)
		h.exec("allow-retry order-18 -o refund -t acme --reason not~in~its~list --yes", 0)
		h.wantState(keyOf("order-18"), store.StateRetryable)
		h.seed("order-18", true, nil) // Simulate a redelivery.
		h.exec("list", 0)
		h.exec("inspect 4:acme6:refundorder-18", 0)
		h.golden("night")
	})
}

func TestDecisionPromptsForConfirmationOnTerminal(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("k", true, errReset)
		const line = "terminate k --verified -o refund -t acme --reason closed --apply"
		if out := h.exec(line, exitUsage); !strings.Contains(out, "--yes") {
			t.Errorf("got %q, want it to mention --yes", out)
		}
		h.interactive = true
		for _, no := range []string{"", "no\n", "y\n"} {
			h.input = no
			h.exec(line, exitRejected)
			h.wantState(keyOf("k"), store.StateUnknown)
		}
		h.input = "yes\n"
		h.exec(line, 0)
		if rec := h.wantState(keyOf("k"), store.StateTerminated); rec.Reason != "closed" {
			t.Errorf("got the reason %q", rec.Reason)
		}
	})
}

// blockingReader is a fake stdin that blocks until its channel is closed, like a terminal waiting for input.
type blockingReader struct{ over <-chan struct{} }

func (s blockingReader) Read([]byte) (int, error) {
	<-s.over
	return 0, io.EOF
}

// A command that is interrupted at the confirmation prompt exits without changing anything.
func TestAPromptCanBeInterrupted(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("k", true, errReset)
		h.interactive = true
		over := make(chan struct{})
		defer close(over)
		h.in = blockingReader{over}
		ctx, stop := context.WithTimeout(t.Context(), time.Minute)
		defer stop()
		const line = "terminate k --verified -o refund -t acme --reason closed --apply"
		if code, _, errs := h.runIn(ctx, line); code != exitInterrupted {
			t.Errorf("exit %d, %s; want %d", code, errs, exitInterrupted)
		}
		h.wantState(keyOf("k"), store.StateUnknown)
	})
}

func TestResolveCorrectsAStoredResult(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("k", true, nil)
		h.exec("table create --audit-table trail", 0)
		digest := h.wantState(keyOf("k"), store.StateCompleted).Fingerprint
		var long strings.Builder
		for i := range 2000 {
			fmt.Fprint(&long, i+1)
		}
		for _, h.input = range []string{long.String(), "7" + long.String(), `{"id":"right"}`} {
			h.exec("resolve k -o refund -t acme --reason typo --result - --audit-table trail --yes", 0)
			out := h.exec("inspect k -o refund -t acme --result --audit-table trail", 0)
			for _, want := range []string{h.input, digest, "resolve  by ann:  typo"} {
				if !strings.Contains(out, want) {
					t.Errorf("got %s, want it to contain %s", out, want)
				}
			}
		}
	})
}

// A payout's reserve step has completed, but the outcome of its transfer step is unknown. An operator finds the
// transfer at the provider and resolves that step.
func TestResolveCompletesInterruptedStep(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.exec("table create --audit-table trail", 0)
		h.log.Reset()
		const id = " 4:acme6:refundp-1 "
		const finish = "resolve" + id + "--reason listed --yes --audit-table trail"
		payout := consoletest.ThreeStepPayout{
			Dedupe: h.dedupeClient(dedupe.Config{}), Key: keyOf("p-1"), Recovery: dedupe.AtMostOnce(),
		}
		payout.RunOnce(t.Context(), errReset)
		time.Sleep(10 * time.Minute)
		h.exec("list", 0)
		h.exec("inspect"+id, 0)
		h.exec("resolve"+id+"--reason listed --yes", exitRejected)
		h.exec("terminate"+id+"--reason closed --verified", 0)
		h.exec(finish+" --provider-id tr_9", exitRejected)
		h.exec(finish+" --step transfer", exitUsage)
		h.exec(finish+" --step transfer --provider-id …", exitUsage)
		h.exec(finish+" --step reserve --provider-id tr_9", exitRejected)
		h.exec(finish+" --step transfer --provider-id tr_9", 0)
		h.exec(finish+" --step transfer --provider-id tr_9", exitRejected)
		h.exec("list", 0)
		h.exec("inspect"+id+"--audit-table trail", 0)
		h.exec("terminate"+id+"--reason wrong --yes", exitRejected)
		h.golden("payout")

		h.wantText("inspect --json"+id, `"labels":{"amount":"12.50`, `"partial":true`, `"provider_id":"tr_9"`)
		logs := h.exec("decisions --json --audit-table trail", 0)
		if logs == "" || strings.Contains(logs, "12.50 ") {
			t.Errorf("got %s, want the operation without its labels", logs)
		}
		basetest.WantEqual(t, "calls", payout.RunOnce(t.Context(), nil), "notify(tr_9)")
		h.wantState(payout.Key, store.StateCompleted)
	})
}

// After a handler gives up, the customer may have placed a new order, so a bulk redrive must not pay the original one
// as well.
func TestRedriveAfterGiveUpRequiresAllowRetry(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		const redrive = "redrive -o refund --queue refunds --yes"
		s := newRefundApp(h)
		s.change = func(cfg *consumer.Config) {
			cfg.Handler = consumer.JSON(func(context.Context, *dedupe.Operation, any) (string, error) {
				return "", dedupe.GiveUp(dedupe.NotCommitted(errors.New("the account is locked")), nil)
			})
		}
		s.send("order-1")
		s.work(time.Minute)
		h.wantText("inspect order-1 -o refund -t acme",
			"failed, given up", "it had no effect", "requested it again")
		wantTexts(h.t, h.exec(redrive, exitRejected), "claimonce allow-retry")
		h.wantState(keyOf("order-1"), store.StateFailed)

		h.wantText("allow-retry order-1 -o refund -t acme --reason asked --yes",
			"requested it again")
		h.exec(redrive, 0)
		s.change = nil
		s.work(time.Minute)
		h.wantState(keyOf("order-1"), store.StateCompleted)
	})
}

// After a queue is renamed, a refund with an unknown outcome still belongs to the old queue's reconcile group. Each
// remedy that the CLI suggests must resolve it.
func TestSuggestedRemediesResolveRecordAfterQueueRename(t *testing.T) {
	basetest.SkipIfShort(t)
	const old = "the queue old-refunds"
	for name, remedy := range map[string]func(*refundApp, *string){
		"redrive": func(s *refundApp, _ *string) {
			s.exec("redrive --yes "+onSQS, exitRejected)
			s.wantText("redrive "+onSQS, "waiting for the lookup function of “"+old+"”", "queries the same provider")
			if out := s.exec("redrive "+onSQS, 0); strings.Contains(out, "invalid dead letters") {
				t.Errorf("got %s, but a dead letter that is awaiting a lookup must not be reported as invalid", out)
			}
			for _, format := range []string{"", " --json"} { // This is the preview that the operator confirms.
				s.wantText("redrive --invalid "+onSQS+format, "the lookup function of “"+old+"” goes to “refunds”",
					"only if the lookup function of “refunds” queries the same provider")
			}
			s.exec("redrive --invalid --yes "+onSQS, 0)
		},
		"send again": func(s *refundApp, _ *string) { s.send("order-1") },
		"paste the suggested ReconcileGroup": func(s *refundApp, source *string) {
			_, line, _ := strings.Cut(s.exec("inspect order-1 -o refund -t acme", 0), "\n  ReconcileGroup: ")
			if _, err := fmt.Sscanf(line, "%q,", source); err != nil {
				s.t.Fatalf("got %q and %v, want a line of Go", line, err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			withCLI(t, func(t *testing.T, h *harness) {
				s, source, payments := newRefundApp(h), old, 0
				pay := func(context.Context, string, any) (string, error) {
					payments++
					return "", errReset
				}
				find := func(context.Context, reconcile.Query) (string, bool, error) { return "re_1", true, nil }
				recovery := dedupetest.RecoveryWithoutLookups() // The old worker exits before any lookup.
				s.change = func(c *consumer.Config) {
					c.Handler, c.Recovery, c.Dedupe.ReconcileGroup = consumer.Call(pay), recovery, source
				}
				s.send("order-1")
				s.work(10 * time.Minute)
				basetest.WantEqual(t, "dead letters", s.dlqDepth(), 1)

				source = "" // The new worker's reconcile group defaults to its queue's name.
				recovery = reconcile.Lookup(time.Minute, find)
				s.work(10 * time.Minute)
				s.wantState(keyOf("order-1"), store.StateUnknown)
				s.wantText("list", "RECONCILE GROUP", old)
				s.wantText("list --json", `"reconcile_group":"`+old+`"`)
				s.wantText("inspect order-1 -o refund -t acme", "reconcile group  ",
					"waits for the lookup function of “"+old+"”")

				remedy(s, &source)
				s.work(10 * time.Minute)
				s.wantState(keyOf("order-1"), store.StateCompleted)
				basetest.WantEqual(t, "payments", payments, 1)
			})
		})
	}
}

func TestSuggestedCommandResolvesOperationWithMaxSteps(t *testing.T) {
	basetest.SkipIfShort(t)
	onEachBroker(t, func(s *refundApp, flags string, send func(string)) {
		last := errReset
		s.longLoop(&last)
		send(order("p-1"))
		s.work(10 * time.Minute)
		s.wantText("redrive "+flags, "p-1", "partially completed")

		_, command, _ := strings.Cut(s.exec("inspect p-1 -o refund -t acme", 0), "\n  claimonce resolve ")
		command, _, _ = strings.Cut(command, "\n")
		args, err := shellArgs("claimonce resolve " + strings.ReplaceAll(command, "…", "tr_9") + " --yes")
		basetest.Must(s.t, err)
		if code, out, errs := s.runArgs(s.t.Context(), args); code != 0 {
			s.t.Fatalf("%q: got exit %d and %s%s, want 0", args, code, out, errs)
		}
		s.exec("redrive --yes "+flags, 0)
		s.work(time.Minute)
		s.wantState(keyOf("p-1"), store.StateCompleted)
		for i := range rules.MaxSteps {
			basetest.WantEqual(s.t, fmt.Sprint("runs of step ", i), s.runs[consoletest.LongestLoopStepName(i)], 1)
		}
	})
}

// longLoop installs a handler that runs the maximum number of steps, each with the longest allowed name. The final step
// returns *last.
func (s *refundApp) longLoop(last *error) {
	handle := func(ctx context.Context, op *dedupe.Operation, _ any) (id string, err error) {
		for i := 0; i < rules.MaxSteps && err == nil; i++ {
			id, err = dedupe.Step(ctx, op, consoletest.LongestLoopStepName(i),
				func(context.Context, string) (string, error) {
					s.runs[consoletest.LongestLoopStepName(i)]++
					if i == rules.MaxSteps-1 {
						return "", *last
					}
					return fmt.Sprint("tr_", i), nil
				})
		}
		return id, err
	}
	s.change = func(c *consumer.Config) {
		keyFromBody(c)
		c.Handler = consumer.JSON(handle)
	}
}

func TestOperationUnavailableForHoursIsListedAndCanBeTerminated(t *testing.T) {
	t.Parallel()
	withCLI(t, func(t *testing.T, h *harness) {
		key, forbidden := dedupe.Key{Operation: "capture", ID: "o-52"}, dedupe.Unavailable(errors.New("403"))
		h.attempt(key, forbidden)
		time.Sleep(4*time.Hour - time.Minute)
		wantTexts(t, h.exec("list", 0), "nothing found")
		time.Sleep(time.Minute)
		wantTexts(t, h.exec("list", 0), "retryable, unavailable for hours", "403", "o-52")
		wantTexts(t, h.exec("inspect o-52 --operation capture", 0),
			"unavailable since", "Do nothing by hand", "claimonce terminate")
		wantTexts(t, h.exec("inspect o-52 --operation capture --json", 0), `"long_outage":true`, `"unavailable_since"`)

		const terminate = "terminate o-52 --operation capture --reason cancelled"
		suggested := regexp.MustCompile(`--if-revision \w+`).FindString(h.exec(terminate, 0))
		wantTexts(t, suggested, "--if-revision")
		h.attempt(key, forbidden)
		h.exec(terminate+" --yes "+suggested, 0)
		h.wantState(key, store.StateTerminated)
		wantTexts(t, h.exec("list", 0), "nothing found")
	})
}

// A script that is generated from the provider's statement knows nothing about a payment outside a step.
func TestResumingAfterARejectedSuccessNeedsAPreview(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.runSteps("a", dedupe.SameKey(day), nil, errResponseLost)
		h.runSteps("a", dedupe.SameKey(day), nil)
		h.exec("resolve a -o refund -t acme --step pay-0 --provider-id re_1 --reason booked --yes", exitRejected)
		const command = "allow-retry a -o refund -t acme --reason r --yes"
		wantTexts(t, h.exec(command, exitRejected), "without --yes or --apply")
		h.exec(command+h.revFlag("a"), exitOK)
	})
}
