package console_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

// noEffect is the choice that terminates a record in doubt without an interrupted step.
const noEffect = "It had no effect and must never run"

// exhausted is the record of an operation that used up its attempts without an effect.
func exhausted(r *store.Record) {
	r.State, r.Attention.Reasons, r.Retry.Attempt, r.Steps = store.StateRetryable, store.AttentionExhausted, 0, nil
}

// inDoubt is the record of a payment under SameKey that timed out until its attempts were used up.
func inDoubt(r *store.Record) {
	exhausted(r)
	r.Recovery.Mode, r.Recovery.HandlerKind, r.Doubt = store.Rerun, store.HandlerSteps, store.DoubtOpen
}

// harmlessJob is the same for a plain handler under AtLeastOnce.
func harmlessJob(r *store.Record) {
	inDoubt(r)
	r.Recovery.HandlerKind = store.HandlerPlain
}

func previewRedrive(w *world) consoletest.Page { return look(w).Press("Preview the redrive") }

func wantSent(t *testing.T, w *world, want string) {
	t.Helper()
	consoletest.Equal(t, "redriven", fmt.Sprint(w.Queue.Sent), want)
}

// A new key or a payment by hand may follow a termination.
func TestTerminatingAnUnknownOutcomeNeedsASecondPerson(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		p := w.Open(operation("order-17")).Click(neverRun).Has("may have taken effect").
			Press("Propose", "reason=closed").Has("Proposed")
		w.WantState(store.StateUnknown, "order-17")
		p.As("bob").Click("order-17").Has("ann says that the provider shows no effect", "Proposed to terminate it").
			Press("Approve").Has("Done")
		w.WantState(store.StateTerminated, "order-17")
	}, secondPerson)
}

// The record's "no effect" rests on a handler's mark. If that was wrong, only the old key stops a second payment.
func TestNewKeysForTheProviderNeedASecondPerson(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Edit("order-17", func(r *store.Record) {
			inDoubt(r)
			r.Doubt, r.Retry.FirstAttemptAt = store.DoubtNone, time.Now()
		})
		p := w.Open(operation("order-17")).
			Click("The provider says it replays a cached error (a repeat is no proof)").
			Press("Propose", "reason=cached", "resend=me").Has("Proposed")
		consoletest.Equal(t, "key epoch", w.Record("order-17").Downstream.KeyEpoch, 0)
		p.As("bob").Click("order-17").Press("Approve").Has("Done")
		consoletest.Equal(t, "key epoch", w.Record("order-17").Downstream.KeyEpoch, 1)
	}, secondPerson)
}

func TestTerminatingADoubtNeedsASecondPerson(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Edit("order-17", inDoubt)
		w.Open(operation("order-17")).Has("may have taken effect", allDone).
			Click(noEffect).Has("may have taken effect").Press("Propose", "reason=old")
		consoletest.Equal(t, "writes", w.Store.Writes.Load(), 0)
		w.Edit("order-17", func(r *store.Record) { r.Doubt = store.DoubtNone })
		w.Open(operation("order-17")).Click("Nobody needs it any more").Press("Terminate", "reason=old").Has("Done")
	}, secondPerson)
}

func TestARedriveThatCanPayAgainNeedsASecondPerson(t *testing.T) {
	t.Parallel()
	for says, change := range map[string]func(*store.Record){
		"an earlier attempt may have taken effect": inDoubt,
		"it has no record": func(r *store.Record) {
			r.ExpiresAt = time.Now().Add(-time.Hour)
		},
		"last run has no outcome": func(r *store.Record) {
			r.State, r.Recovery.Mode = store.StateInProgress, store.Rerun
			r.Lease.LockedUntil = time.Now().Add(-time.Hour)
			r.Lease.ClaimedAt = r.Lease.LockedUntil.Add(-time.Minute)
		},
		"its record expires soon": func(r *store.Record) {
			r.State, r.ExpiresAt = store.StateCompleted, time.Now().Add(time.Minute)
		},
	} {
		t.Run(says, func(t *testing.T) {
			scene(t, func(t *testing.T, w *world) {
				w.Edit("order-17", change)
				w.Queue.Add("order-17")
				p := look(w).Has("It can take effect twice", says).Press("Preview the redrive")
				p.Press("Propose", "reason=fixed").Has("Proposed")
				p.As("Ann").Press("Propose", "reason=fixed").Has("Proposed")
				wantSent(t, w, "[]")
				consoletest.Equal(t, "writes", w.Store.Writes.Load(), 0)
				p.As("bob").Get("./").Has("Waiting for a second person").Click("The dead letter of order-17").
					Has("Ann proposes to redrive it").Press("Preview the redrive").
					Press("Approve and redrive", "reason=checked").Has("Done").
					Click("Decisions").Has("Started a redrive", "bob", "checked (proposed by Ann: fixed)", "Proposed")
				wantSent(t, w, "[order-17]")
				w.Open("").Lacks("Waiting for a second person")
			}, secondPerson)
		})
	}
}

func TestOnlyACurrentProposalLetsADeciderRedrive(t *testing.T) {
	t.Parallel()
	for name, spoil := range map[string]func(*world, *console.Rights){
		"expired":  func(*world, *console.Rights) { pass(61 * time.Minute) },
		"changed":  func(w *world, _ *console.Rights) { w.Edit("order-17", inDoubt) },
		"no right": func(_ *world, r *console.Rights) { *r = console.See | console.Redrive },
	} {
		t.Run(name, func(t *testing.T) {
			scene(t, func(t *testing.T, w *world) {
				w.Edit("order-17", inDoubt)
				w.Queue.Add("order-17")
				previewRedrive(w).Press("Propose", "reason=fixed")
				w.Open("letters").Press("Stop looking")
				rights := consoletest.All
				spoil(w, &rights)
				w.Tab("bob", rights).Get("letters").Press("Look at up to 50").Press("Preview the redrive").
					Press("Propose", "reason=checked").Has("Proposed")
				wantSent(t, w, "[]")
			}, secondPerson)
		})
	}
}

func TestOnePersonRedrivesAnOperationWithoutDoubt(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Run("paid", nil)
		w.Edit("order-17", func(r *store.Record) { exhausted(r); r.Key.ID = "harmless" })
		propose(w).Press("Approve") // Two people have answered this doubt already.
		w.Queue.Add("paid", "harmless", "order-17")
		look(w).Lacks("twice").Press("Preview the redrive").Press("Redrive all 3", "reason=fixed")
		wantSent(t, w, "[paid harmless order-17]")
	}, secondPerson)
}

func TestARedriveShowsTheDoubtWithoutASecondPerson(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Edit("order-17", inDoubt)
		w.Queue.Add("order-17")
		look(w).Has("It can take effect twice").Press("Preview the redrive").
			Has("may have taken effect", "Ask the provider").Press("Redrive", "reason=not listed").Has("Done")
	})
}

// The record changes after the console's own check, while the audit entry is being stored.
func TestADoubtThatArisesAfterTheLookStopsTheRedrive(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Edit("order-17", exhausted)
		w.Queue.Add("order-17")
		p := previewRedrive(w)
		w.Trail.Before = func(audit.Entry) error {
			w.Edit("order-17", inDoubt)
			return nil
		}
		p.Press("Redrive", "reason=fixed").Has("Skipped", "has changed")
		wantSent(t, w, "[]")
	}, secondPerson)
}

func TestOnePersonRedrivesOrTerminatesAJobWhoseRepeatIsHarmless(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Edit("order-17", harmlessJob)
		w.Queue.Add("order-17")
		look(w).Lacks("twice").Press("Preview the redrive").Press("Redrive", "reason=fixed").Has("Done")
		w.Open(operation("order-17")).Lacks("may have taken effect").
			Click("Nobody needs it any more").Lacks("may have taken effect").
			Press("Terminate", "reason=old").Has("Done")
		w.Open(operation("order-17")).Has("An operator terminated it")
	}, secondPerson)
}

// The first attempt ran under a recovery that did not declare a repeat harmless.
func TestAJobWhoseOutcomeWasUnknownStillNeedsASecondPerson(t *testing.T) {
	scene(t, func(t *testing.T, w *world) {
		w.Edit("order-17", func(r *store.Record) {
			harmlessJob(r)
			r.Attention.Reasons |= store.AttentionUnknown
		})
		w.Queue.Add("order-17")
		previewRedrive(w).Press("Propose", "reason=fixed")
		w.Open(operation("order-17")).Click(noEffect).Press("Propose", "reason=old")
	}, secondPerson)
}

func TestTheRedriveOfAnotherSourcesLetterNamesBothEnds(t *testing.T) {
	t.Parallel()
	for _, state := range []store.State{store.StateUnknown, store.StateInProgress} {
		t.Run(state.String(), func(t *testing.T) {
			scene(t, func(t *testing.T, w *world) {
				w.Edit("order-17", func(r *store.Record) { r.State, r.Recovery.Source = state, "the queue old" })
				pass(time.Hour)
				w.Queue.Add("order-17")
				w.Open(operation("order-17")).Has("was renamed", `Source: "the queue old",`, "Copy")
				previewRedrive(w).Lacks("--invalid").
					Has("the finder of “the queue old” goes to “refunds”", "only if", "asks the same provider")
			})
		})
	}
}
