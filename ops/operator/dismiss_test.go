package operator_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memory"
)

const attemptBound = 2

var allJobs = operator.Exhausted{Scope: operator.Scope{Operation: "job"}}

// A backlog is a desk whose operations fail, in fake time.
type backlog struct {
	*operator.Desk

	t     *testing.T
	store *memory.Store
}

type handler = func(context.Context, *dedupe.Operation) (string, error)

func withBacklog(t *testing.T, test func(t *testing.T, b backlog)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		records := memory.New()
		ledger := must(dedupe.NewLedger(records, dedupe.Config{AttemptBound: attemptBound}))
		test(t, backlog{&operator.Desk{Ledger: ledger, Trail: &audit.Memory{}}, t, records})
	})
}

func job(id string) dedupe.Key { return dedupe.Key{Operation: "job", ID: id} }

func fails(context.Context, *dedupe.Operation) (string, error) { return "", errDown }

// failsInStep returns a handler whose step "pay" fails, after the given steps have finished.
func failsInStep(err error, finished ...string) handler {
	return func(ctx context.Context, op *dedupe.Operation) (string, error) {
		for _, step := range finished {
			must(dedupe.Step(ctx, op, step, func(context.Context, string) (string, error) { return "id", nil }))
		}
		return dedupe.Step(ctx, op, "pay", func(context.Context, string) (string, error) { return "", err })
	}
}

// attempt runs an operation once. The second that passes keeps the attention list in the order of the calls.
func (b backlog) attempt(key dedupe.Key, recovery dedupe.Recovery, h handler) {
	_, _ = dedupe.Do(b.t.Context(), b.Ledger, key, []byte(`{}`), recovery, h)
	time.Sleep(time.Second)
}

func (b backlog) exhaust(key dedupe.Key, recovery dedupe.Recovery, h handler) {
	for range attemptBound {
		b.attempt(key, recovery, h)
	}
}

func (b backlog) exhaustJobs(ids ...string) {
	for _, id := range ids {
		b.exhaust(job(id), dedupe.AtLeastOnce(), fails)
	}
}

func (b backlog) load(id string) store.Record { return must(b.Ledger.Load(b.t.Context(), job(id))) }

func (b backlog) allowRetry(id string) {
	rec := b.load(id)
	must(b.Decide(b.t.Context(), rec, operator.Decision{
		Verb: operator.VerbAllowRetry, By: ann, Revision: rec.Revision, Resend: "ann",
	}))
}

func (b backlog) plan(which operator.Exhausted) operator.Dismissal {
	return must(b.PlanDismissal(b.t.Context(), which))
}

func (b backlog) wantListed(want ...string) {
	b.t.Helper()
	listed, _, err := b.List(b.t.Context(), operator.Filter{})
	if got := ids(listed); err != nil || !slices.Equal(got, want) {
		b.t.Errorf("listed: %v, %v; want %v", got, err, want)
	}
}

func ids(recs []store.Record) (ids []string) {
	for _, rec := range recs {
		ids = append(ids, rec.Key.ID)
	}
	return ids
}

// wantDismissal compares the jobs, followed by the records that are left, as in "[a b] [c: it is half done]".
func wantDismissal(t *testing.T, d operator.Dismissal, want string) {
	t.Helper()
	var left []string
	for _, l := range d.Left {
		left = append(left, l.Key.ID+": "+l.Why)
	}
	if got := fmt.Sprint(ids(d.Jobs), left); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestExhaustedJobsAreDismissedTogetherAndThenExpire(t *testing.T) {
	withBacklog(t, func(t *testing.T, b backlog) {
		b.exhaustJobs("plain")
		b.exhaust(job("refused"), dedupe.SameKey(time.Hour), failsInStep(dedupe.NotCommitted(errDown)))
		var audited []string
		b.Trail = sink(func(_ context.Context, e audit.Entry) error {
			audited = append(audited, e.Operator+" "+e.KeyHash+" "+e.Outcome)
			return nil
		})

		plan := b.plan(allJobs)
		wantDismissal(t, plan, "[plain refused] []")
		b.wantListed("plain", "refused")

		wantDismissal(t, must(b.Dismiss(t.Context(), plan, ann, 0)), "[plain refused] []")
		b.wantListed()
		if b.load("plain").ExpiresAt.IsZero() {
			t.Error("a dismissed job never expires")
		}
		var want []string
		for _, id := range []string{"plain", "refused"} {
			want = append(want, "ann "+job(id).Hash()+" intended", "ann "+job(id).Hash()+" applied")
		}
		if !slices.Equal(audited, want) {
			t.Errorf("audited %q, want %q", audited, want)
		}
	})
}

func TestDismissingTogetherLeavesOpenWork(t *testing.T) {
	const doubt = "an attempt may have taken effect"
	key, timesOut := job("x"), failsInStep(errDown)
	for name, c := range map[string]struct {
		arrange func(backlog)
		why     string
	}{
		"unknown": {func(b backlog) {
			b.attempt(key, dedupe.AtMostOnce(), timesOut)
		}, "its outcome is unknown"},
		"payment in doubt":  {func(b backlog) { b.exhaust(key, dedupe.SameKey(time.Hour), timesOut) }, doubt},
		"key kept for ever": {func(b backlog) { b.exhaust(key, dedupe.SameKey(dedupe.Forever), timesOut) }, doubt},
		"interrupted step":  {func(b backlog) { b.exhaust(key, dedupe.AtLeastOnce(), timesOut) }, doubt},
		"payment in doubt, retry allowed": {func(b backlog) {
			b.attempt(key, dedupe.AtMostOnce(), timesOut)
			b.allowRetry("x")
		}, doubt},
		"half done": {func(b backlog) {
			b.exhaust(key, dedupe.AtMostOnce(), failsInStep(dedupe.NotCommitted(errDown), "reserve"))
		}, "it is half done"},
		"redriven": {func(b backlog) {
			b.exhaustJobs("x")
			b.attempt(key, dedupe.AtLeastOnce(), fails)
		}, "it is running again"},
		"running": {func(b backlog) {
			b.exhaustJobs("x")
			go func() {
				_, _ = dedupe.Do(b.t.Context(), b.Ledger, key, []byte(`{}`), dedupe.AtLeastOnce(),
					func(ctx context.Context, _ *dedupe.Operation) (string, error) {
						<-ctx.Done()
						return "", nil
					})
			}()
			synctest.Wait()
		}, "it is in progress"},
		"retry allowed": {func(b backlog) {
			b.exhaust(key, dedupe.AtMostOnce(), failsInStep(dedupe.NotCommitted(errDown)))
			b.allowRetry("x")
		}, "its retry has not run yet"},
	} {
		t.Run(name, func(t *testing.T) {
			withBacklog(t, func(t *testing.T, b backlog) {
				c.arrange(b)
				want := "[] [x: " + c.why + "]"
				wantDismissal(t, b.plan(allJobs), want)

				byHand := operator.Dismissal{Jobs: []store.Record{b.load("x")}}
				wantDismissal(t, must(b.Dismiss(t.Context(), byHand, ann, 0)), want)
				b.wantListed("x")
			})
		})
	}
}

// A dismissal of one such record would drop its messages.
func TestDismissingTogetherDropsNoMessages(t *testing.T) {
	withBacklog(t, func(t *testing.T, b backlog) {
		unsent := store.Record{Key: job("x"), State: store.StateCompleted, Outgoing: 1}
		done := must(b.Dismiss(t.Context(), operator.Dismissal{Jobs: []store.Record{unsent}}, ann, 0))
		wantDismissal(t, done, "[] [x: its outgoing messages are not sent]")
	})
}

// The job runs again between the last check and the write.
func TestAJobThatChangesAfterThePlanIsLeft(t *testing.T) {
	withBacklog(t, func(t *testing.T, b backlog) {
		b.exhaustJobs("a", "b", "c")
		b.Trail = sink(func(_ context.Context, e audit.Entry) error {
			if e.KeyHash == job("b").Hash() && e.Outcome == "intended" {
				b.exhaust(job("b"), dedupe.AtLeastOnce(), failsInStep(errDown, "reserve"))
			}
			return nil
		})
		done := must(b.Dismiss(t.Context(), b.plan(allJobs), ann, 0))
		wantDismissal(t, done, "[a c] [b: it has changed since the preview]")
		b.wantListed("b")
	})
}

func TestDismissalSelectsByOperationTenantAndAge(t *testing.T) {
	withBacklog(t, func(t *testing.T, b backlog) {
		b.exhaustJobs("old")
		b.exhaust(dedupe.Key{Operation: "mail", ID: "other"}, dedupe.AtLeastOnce(), fails)
		time.Sleep(time.Hour)
		b.exhaust(dedupe.Key{Tenant: "acme", Operation: "job", ID: "new"}, dedupe.AtLeastOnce(), fails)

		wantDismissal(t, b.plan(allJobs), "[old new] []")
		wantDismissal(t, b.plan(operator.Exhausted{Scope: allJobs.Scope, OlderThan: time.Hour}), "[old] []")
		acme := operator.Scope{Tenant: "acme", Operation: "job"}
		wantDismissal(t, b.plan(operator.Exhausted{Scope: acme}), "[new] []")
		if _, err := b.PlanDismissal(t.Context(), operator.Exhausted{}); !errors.Is(err, operator.ErrIncomplete) {
			t.Errorf("without an operation: %v", err)
		}
		if _, err := b.PlanDismissal(t.Context(), operator.Exhausted{Scope: allJobs.Scope, OlderThan: -1}); err == nil {
			t.Error("a negative age is accepted, and spares nothing")
		}
	})
}

func TestRecordsThatAreLeftDoNotUseUpTheLimit(t *testing.T) {
	withBacklog(t, func(t *testing.T, b backlog) {
		b.attempt(job("lost"), dedupe.AtMostOnce(), failsInStep(errDown))
		b.exhaustJobs("a", "b")
		for limit, want := range map[int]string{1: "[a]", 2: "[a b]"} {
			plan := b.plan(operator.Exhausted{Scope: allJobs.Scope, Limit: limit})
			wantDismissal(t, plan, want+" [lost: its outcome is unknown]")
			if plan.More != (limit == 1) {
				t.Errorf("limit %d: More is %t", limit, plan.More)
			}
		}
	})
}

// damaged is a store that cannot read the job "bad".
type damaged struct{ store.Store }

func (d damaged) Load(ctx context.Context, key store.Key) (store.Record, error) {
	if key == job("bad") {
		return store.Record{}, store.ErrDamaged
	}
	return d.Store.Load(ctx, key)
}

func TestADamagedRecordDoesNotBlockADismissal(t *testing.T) {
	withBacklog(t, func(t *testing.T, b backlog) {
		b.exhaustJobs("bad", "good")
		b.Ledger = must(dedupe.NewLedger(damaged{b.store}, dedupe.Config{}))
		wantDismissal(t, b.plan(allJobs), "[good] [bad: its record is damaged, or from a newer version]")
	})
}

func TestDismissalStopsWhenTheTrailFails(t *testing.T) {
	// A job whose outcome is not audited is dismissed all the same, so the result must name it.
	for failing, dismissed := range map[string]string{"intended": "[a] []", "applied": "[a b] []"} {
		withBacklog(t, func(t *testing.T, b backlog) {
			b.exhaustJobs("a", "b", "c")
			b.Trail = sink(func(_ context.Context, e audit.Entry) error {
				if e.KeyHash == job("b").Hash() && e.Outcome == failing {
					return errDown
				}
				return nil
			})
			done, err := b.Dismiss(t.Context(), b.plan(allJobs), ann, 0)
			if !errors.Is(err, errDown) {
				t.Errorf("got %v, want the trail's error", err)
			}
			wantDismissal(t, done, dismissed)
			b.wantListed([]string{"a", "b", "c"}[len(done.Jobs):]...)
		})
	}
}

func TestDismissalKeepsItsPaceAndCanBeInterrupted(t *testing.T) {
	withBacklog(t, func(t *testing.T, b backlog) {
		b.exhaustJobs("a", "b", "c")
		ctx, cancel := context.WithTimeout(t.Context(), 1250*time.Millisecond)
		defer cancel()
		done, err := b.Dismiss(ctx, b.plan(allJobs), ann, 2)
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the context's error", err)
		}
		wantDismissal(t, done, "[a b] []")
		b.wantListed("c")
	})
}
