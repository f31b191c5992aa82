package root_test

import (
	"context"
	"errors"
	"net/url"
	"os"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

func (h *harness) wantText(line string, want ...string) {
	h.t.Helper()
	out := h.exec(line, 0)
	for _, part := range want {
		if !strings.Contains(out, part) {
			h.t.Errorf("claimonce %s: got\n%s\nwant %q", line, out, part)
		}
	}
}

// An operation stays on the attention list until it finishes, but the CLI must not tell the operator to resolve it
// while it is being retried.
func TestOperationBeingRetriedDoesNotNeedAttention(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		const underWay, list, inspect = "running again", "list", "inspect 4:acme6:refundorder-1"
		for range engine.DefaultMaxAttempts {
			h.seed("order-1", false, errors.New("the provider is down"))
		}
		h.wantText(list, "the provider is down")
		h.wantText(inspect, "a duplicate or a redrive runs it again", "Unless its message was just redriven")
		h.seed("order-1", false, errors.New("still down"))
		h.wantText(list, underWay)
		h.wantText(inspect, "The operation will run again when its message arrives", "don't do the work by hand")
		_, err := dedupetest.Do(t.Context(), h.dedupeClient(dedupe.Config{}), keyOf("order-1"), []byte("1"),
			func(context.Context, *dedupe.Operation) (int, error) {
				h.wantText(list, underWay)
				h.wantText(list+" --json", `"retrying":true`)
				h.wantText(inspect, "A worker has claimed it", "Check again when that attempt finishes")
				return 0, errors.New("permanently down")
			})
		if err == nil {
			t.Fatal("got no error")
		}
		time.Sleep(25 * time.Hour) // No further attempt is made during this time.
		h.wantText(list, "permanently down")
		h.wantText(inspect, "claimonce terminate")
	})
}

func TestAllowRetryReportsWhenTheRetryWillRun(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("order-1", true, errReset)
		time.Sleep(20 * time.Minute)
		h.wantText("allow-retry order-1 -o refund -t acme --reason x --yes",
			"will be redelivered after its backoff if still queued, usually within an hour")
		h.wantText("inspect order-1 -o refund -t acme",
			"is redelivered after its backoff, usually within an hour", "on Kafka with --brokers")
	})
}

// If a declined operation is retried and declined again, it is still a definite failure. If the decline follows an
// unknown outcome, however, the operation stays unknown, and the CLI explains why.
func TestDeclineAfterUnknownOutcomeStaysUnknownAndIsExplained(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		s := newRefundApp(h)
		s.down = true
		s.send("order-declined")
		s.work(time.Minute)
		s.wantText("inspect order-declined -o refund -t acme", "claimonce allow-retry order-declined -o refund -t acme")
		s.exec("allow-retry order-declined -o refund -t acme --reason open --yes", 0)
		s.exec("redrive 4:acme6:refundorder-declined --operation refund --tenant acme --queue refunds --yes", 0)
		s.work(time.Minute)
		s.wantState(keyOf("order-declined"), store.StateFailed)
		s.exec("allow-retry order-declined -o refund -t acme --reason x --yes"+h.revFlag("order-declined"), 0)
		s.seed("order-declined", true, errReset)
		s.exec("allow-retry order-declined -o refund -t acme --reason x --yes"+h.revFlag("order-declined"), 0)
		s.send("order-declined")
		s.work(time.Minute)
		s.wantState(keyOf("order-declined"), store.StateUnknown)
		s.wantText("list", "the account is closed (but")
		s.wantText("inspect order-declined -o refund -t acme",
			"(but an earlier attempt may have taken effect)", "A retry was allowed earlier and may have run",
			"until an operator resolves it")
		s.exec("terminate --verified order-declined -o refund -t acme --reason unpaid --yes", 0)
		s.wantState(keyOf("order-declined"), store.StateTerminated)
	})
}

// allow-retry resets the attempt count, so inspect must make clear that there were attempts before the reset.
func TestInspectShowsThatAllowRetryResetTheAttemptCount(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("order-1", true, errReset)
		h.wantText("inspect order-1 -o refund -t acme", "attempts          1", "first claim")
		h.exec("allow-retry order-1 -o refund -t acme --reason x --yes", 0)
		time.Sleep(time.Minute)
		h.seed("order-1", true, errReset)
		out := h.exec("inspect order-1 -o refund -t acme", 0)
		const first = "first claim       2000-01-01T00:00:00Z"
		if !strings.Contains(out, "attempts          1 after allow-retry") || !strings.Contains(out, first) {
			t.Errorf("want the attempt count marked as reset and the original first claim time:\n%s", out)
		}
	})
}

func TestInspectShowsResultFromStdinUnescaped(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		h.seed("order-1", true, errReset)
		h.input = "{\"ID\":\"re_9\",\n\t\"n\":1}\n"
		h.exec("resolve order-1 -o refund -t acme --skip-steps --reason paid --result - --yes", 0)
		h.wantText("inspect order-1 -o refund -t acme --result", "{\"ID\":\"re_9\",  \"n\":1}\n")
	})
}

// recordInState builds a record in the state with the given display name, which has the form "state" or "state, cause".
func recordInState(name string, key dedupe.Key) store.Record {
	now := time.Now()
	rec := store.Record{
		Key: key, Schema: store.SchemaVersion, Revision: "r", Fingerprint: "f", CreatedAt: now, Window: 24 * time.Hour,
		Lease:    store.Lease{Owner: "o", ClaimedAt: now, LockedUntil: now.Add(time.Minute)},
		Recovery: store.Recovery{Mode: store.NoRerun},
	}
	state, cause, _ := strings.Cut(name, ", ")
	rec.State, _ = store.ParseState(strings.ReplaceAll(state, " ", "_"))
	if cause != "" || rec.State == store.StateUnknown {
		rec.Attention.Reasons, rec.Attention.At = store.AttentionUnknown, now
	}
	switch cause {
	case "lease expired":
		rec.Lease.ClaimedAt, rec.Lease.LockedUntil = now.Add(-2*time.Hour), now.Add(-time.Hour)
		rec.State = store.StateInProgress
		if state == "retryable" {
			rec.Recovery.Mode = store.Rerun
		}
	case "running again":
		rec.Retry.Attempt, rec.Retry.FirstAttemptAt, rec.Lease.HeartbeatAt = 1, now, now
	case "attempts exhausted":
		rec.Attention.Reasons = store.AttentionExhausted
		rec.State, rec.UnknownEffect = store.StateRetryable, store.UnknownEffectOpen
	case "retry declined":
		rec.Attention.Reasons, rec.Recovery.Mode = store.AttentionExhausted, store.Rerun
		rec.State, rec.UnknownEffect = store.StateRetryable, store.UnknownEffectOpen
		rec.Downstream.KeyExpiresAt = now.Add(time.Hour)
		rec.Steps = []store.Step{{Name: "pay", State: store.StepUnknown, StartedAt: now, DeclineReason: "closed"}}
	case "unavailable for hours":
		rec.Attention.Reasons = store.AttentionUnavailable
		rec.Retry = store.Retry{FirstAttemptAt: now, UnavailableSince: now.Add(-5 * time.Hour)}
	case "the rest waits for its message":
		rec.Steps = []store.Step{{Name: "reserve", State: store.StepCompleted, StartedAt: now}}
	case "step rejected":
		rec.Attention.Reasons = store.AttentionStepRejected
		rec.ReasonCode = store.ReasonStepRejected
	case "too early to search":
		rec.Recovery.MaxLatency = time.Hour
	case "may still pay":
		rec.UnknownEffect = store.UnknownEffectOpen
	case "reconciling":
		rec.Reconcile.Until = now.Add(time.Minute)
	case "held after an outage":
		rec.Reconcile = store.ReconcileLease{Owner: "hold", Until: now.Add(time.Minute)}
	case "lookup misses payments":
		rec.Reconcile = store.ReconcileLease{Missed: otherTenantsPayment}
	case "not found yet":
		rec.Reconcile = store.ReconcileLease{Owner: "hold", Until: now.Add(time.Minute), SearchedAt: now}
	case "confirming a decline":
		rec.Reconcile = store.ReconcileLease{Owner: "hold", Until: now.Add(time.Minute)}
		rec.ReasonCode = rules.ReasonDeclineUnconfirmed
		rec.Steps = []store.Step{{Name: "pay", State: store.StepUnknown, StartedAt: now, DeclineReason: "closed"}}
	case "messages not sent":
		rec.Outbox.Count = 1
	case "last step declined":
		rec.Steps = []store.Step{
			{Name: "reserve", State: store.StepCompleted, StartedAt: now},
			{Name: "pay", State: store.StepDeclined, StartedAt: now},
		}
		rec.Attention = store.Attention{}
	case "given up":
		rec.ReasonCode = store.ReasonGivenUp
		rec.Attention = store.Attention{}
	}
	if !rec.Reconcile.Until.IsZero() { // Only a step under Lookup or Void is ever reserved or held.
		rec.Recovery.Mode = store.RerunUnlessStarted
		if rec.Steps == nil {
			rec.Steps = []store.Step{{Name: "pay", State: store.StepUnknown, StartedAt: now}}
		}
	}
	return withDerivedState(rec, state)
}

// withDerivedState fills in rec for the states that are derived from other fields rather than stored directly.
func withDerivedState(rec store.Record, state string) store.Record {
	switch state {
	case "exhausted":
		rec.State, rec.Retry.ExhaustedMessageID = store.StateRetryable, "m"
		rec.Attention = store.Attention{Reasons: store.AttentionExhausted, At: time.Now()}
	case "declined":
		rec.State = store.StateCompleted
		rec.Steps = []store.Step{{Name: "pay", State: store.StepDeclined, StartedAt: time.Now()}}
	case "enqueued":
		rec.State, rec.Role = store.StateCompleted, store.RoleProduce
	case "partial":
		rec.State = store.StateTerminated
		rec.Steps = []store.Step{{Name: "reserve", State: store.StepCompleted, StartedAt: time.Now()}}
	}
	return rec
}

func TestStateNamesMatchAcrossDocsCLIAndConsole(t *testing.T) {
	statesPage, err := os.ReadFile("../../../../docs/states.md")
	basetest.Must(t, err)
	rows := regexp.MustCompile("(?m)^\\| `(.+)` \\|.*\\| (yes|no) \\|$").FindAllStringSubmatch(string(statesPage), -1)
	withCLI(t, func(t *testing.T, h *harness) {
		table, err := dynamo.New(dynamodb.NewFromConfig(h.aws()), "claimonce", dynamo.Config{})
		basetest.Must(t, err)
		client := triage.Client{Dedupe: h.dedupeClient(dedupe.Config{})}
		causes, states := map[triage.WaitCause]bool{}, map[dedupe.State]bool{}
		for i, row := range rows {
			name, rec := row[1], recordInState(row[1], keyOf(strconv.Itoa(i)))
			_, err := table.CompareAndSwap(t.Context(), rec.Key, store.AbsentAt(time.Now()), rec)
			basetest.Must(t, err)
			name = triage.StateName(dedupe.State(name))
			cause, id := client.Advise(rec).Cause, rec.Key.StoreID()
			causes[cause], states[client.StateOf(rec)] = true, true
			basetest.WantEqual(t, name+" needs attention", cause.NeedsAttention(), row[2] == "yes")
			h.wantText("inspect "+id, "  "+name+"\n")
			h.wantText("list --state "+string(client.StateOf(rec)), "  "+termtext.WithCompletedSteps(name, rec)+"  ")
			h.console("", func(b consoletest.BrowserPage) {
				element := ">" + strings.ToUpper(name[:1]) + name[1:] + "<"
				b.Get("operation?id=" + url.QueryEscape(id)).WantHTML(element)
				if rec.Attention.Reasons != 0 {
					overview := b.Get("")
					overview.Body = strings.ReplaceAll(overview.Body, " <span", "<span") // A heading may add the step.
					overview.WantHTML(element)
				}
			})
		}
		basetest.WantEqual(t, "causes in docs/states.md", len(causes), int(triage.CauseNone)+1)
		basetest.WantEqual(t, "states in docs/states.md", len(states), len(triage.ListableStates()))
	})
}

// payWithRecovery runs one attempt with the given recovery. The handler has a single step, which returns outcome.
func (h *harness) payWithRecovery(recovery dedupe.Recovery, id string, outcome error) {
	pay := func(context.Context, string) (string, error) { return "re_1", outcome }
	_, _ = dedupe.Do(h.t.Context(), h.dedupeClient(dedupe.Config{}), keyOf(id), []byte(`{}`), recovery,
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			return dedupe.Step(ctx, op, "pay", pay)
		})
}

func TestInspectShowsTheConfiguredRecovery(t *testing.T) {
	find := reconcile.Step("pay", workertest.FixedLookup(false, nil))
	outcomes := map[string]error{"completed": nil, "interrupted": errReset, "failed": dedupe.Permanent(errReset)}
	withCLI(t, func(_ *testing.T, h *harness) {
		for name, c := range map[string]struct {
			recovery dedupe.Recovery
			mode     store.RecoveryMode
		}{
			"AtLeastOnce": {dedupe.AtLeastOnce(), store.Rerun},
			"AtMostOnce":  {dedupe.AtMostOnce(), store.NoRerun},
			"SameKey":     {dedupe.SameKey(day), store.Rerun},
			"Lookup":      {reconcile.Lookup(time.Minute, find), store.RerunUnlessStarted},
			"Void":        {reconcile.Void(time.Minute, find), store.RerunUnlessStarted},
		} {
			for ending, outcome := range outcomes {
				id := name + "-" + ending
				h.payWithRecovery(c.recovery, id, outcome)
				h.wantText("inspect "+id+" -o refund -t acme", "  "+name+"\n")
				h.wantText("inspect "+id+" -o refund -t acme --json",
					`"recovery":"`+name+`","recovery_mode":"`+c.mode.String()+`"`)
				h.console("", func(b consoletest.BrowserPage) {
					b.Get("operation?id=" + url.QueryEscape(keyOf(id).StoreID())).WantHTML(">" + name + "</dd>")
				})
			}
		}
	})
}

func TestInspectShowsTheRecoveryOfTheLatestClaim(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		h.payWithRecovery(dedupe.AtLeastOnce(), "order-1", dedupe.NotCommitted(errReset))
		h.payWithRecovery(dedupe.SameKey(day), "order-1", nil)
		h.payWithRecovery(dedupe.AtMostOnce(), "order-1", nil) // This is a duplicate, so it does not claim the record.
		h.wantText("inspect order-1 -o refund -t acme", "  SameKey\n")
	})
}

func TestInspectShowsACompletedOperationsProviderIDOnlyWithResult(t *testing.T) {
	withCLI(t, func(_ *testing.T, h *harness) {
		h.env["CLAIMONCE_AUDIT_TABLE"] = "trail"
		h.exec("table create", exitOK)
		h.refund("order-1", "", errReset)
		h.exec("resolve order-1 -o refund --skip-steps --provider-id refund_9001 --reason listed --yes", exitOK)
		for _, line := range []string{"inspect order-1 -o refund", "inspect order-1 -o refund --json"} {
			h.wantNoText(line, "refund_9001")
			h.wantText(line+" --result", "refund_9001")
		}
	})
}
