package console_test

import (
	"errors"
	"net/http"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

// The load on the store must not grow with the number of open tabs (rule 3).
func TestFiftyTabsShareOnePoll(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.Store.Loads.Store(0)
		for range 6 {
			var tabs sync.WaitGroup
			for range 50 {
				tabs.Go(func() { basetest.WantEqual(t, "status", w.OpenPage("").Status, http.StatusOK) })
			}
			tabs.Wait()
			advanceTime(5 * time.Second)
		}
		advanceTime(time.Hour)
		basetest.WantEqual(t, "attention list reads in 30 s plus an idle hour", w.Store.AttentionLists.Load(), 3)
		basetest.WantEqual(t, "relay list reads", w.Store.RelayLists.Load(), 3)
		basetest.WantEqual(t, "loads", w.Store.Loads.Load(), 1)
		wantUntouched(t, w)
	})
}

func addTenThousand(w *testEnv) {
	for i := range 9999 {
		w.EditRecord("order-17", func(r *store.Record) {
			r.Key.ID, r.Attention.At = strconv.Itoa(i), r.Attention.At.Add(-time.Duration(i*7919%9999)*time.Second)
		})
	}
}

// Each iteration uses a new console, so nothing is cached. The target is 200 ms per page load.
func BenchmarkTenThousandOperations(b *testing.B) {
	w := consoletest.New(b)
	w.AddUnknownRefunds("order-17")
	addTenThousand(w)
	for b.Loop() {
		w.Console, _ = console.New(w.Config)
		w.OpenPage("").WantHTML("10,000")
	}
}

// A page must always show how old its data is (rule 9).
func TestAFailedPollKeepsTheOldListAndShowsItsAge(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.OpenPage("")
		advanceTime(8 * time.Second)
		w.OpenPage("").WantHTML("Updated", `data-age="8"`, "00:00:00 UTC")
		w.Store.ListErr = consoletest.ErrDown
		advanceTime(5 * time.Minute)
		w.OpenPage("").WantHTML("Cannot tell", "the server is down", "5 min ago", "stale", "order-17")
		w.Store.ListErr = nil
		advanceTime(10 * time.Second)
		w.OpenPage("").WantHTML("1 operation needs you", "waiting for 5 min", "Waiting operations").WantAbsent("stale")
	})
}

func claimedByReconciler(r *store.Record) {
	r.Recovery.Mode = store.RerunUnlessStarted
	r.Reconcile.Owner, r.Reconcile.Until = "reconciler", time.Now().Add(time.Minute)
}

// The overview must not show "Nothing needs you" if there is a problem or it was unable to check (rule 10).
func TestOverviewNeverShowsFalseAllClear(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*testEnv){
		"Cannot tell":                 func(w *testEnv) { w.Store.ListErr = consoletest.ErrDown },
		"Could not be read":           func(w *testEnv) { w.Store.LoadErr = consoletest.ErrDown },
		"Cannot count":                func(w *testEnv) { w.Queue.DepthErr = consoletest.ErrDown },
		"none is in flight":           func(w *testEnv) { w.Queue.Waiting = 240 },
		"whether workers are running": func(w *testEnv) { w.Queue.Waiting, w.Queue.InFlight = 240, -1 }, // as on Kafka
		"1 dead letter needs you":     func(w *testEnv) { w.Queue.AddDeadLetters("order-18") },
		"1 operation needs you": func(w *testEnv) {
			w.EditRecord("order-17", func(r *store.Record) { r.Reconcile.Until = time.Now().Add(-time.Hour) })
		},
	} {
		t.Run(want, func(t *testing.T) {
			withConsole(t, func(t *testing.T, w *testEnv) {
				w.EditRecord("order-17", claimedByReconciler)
				w.OpenPage("").WantHTML("Nothing needs you", "Unknown, reconciling")
				change(w)
				advanceTime(10 * time.Second)
				w.OpenPage("").WantHTML(want).WantAbsent("Nothing needs you")
			})
		})
	}
}

// The console reads the record before it needs attention. That stale copy must not cause a false all-clear (rule 10).
func TestAnEarlierReadDoesNotHideAnUnknownOutcome(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		unknown := w.LoadRecord("order-17")
		w.EditRecord("order-17", func(r *store.Record) {
			r.State, r.Attention.Reasons, r.Attention.At = store.StateInProgress, 0, time.Time{}
		})
		advanceTime(time.Hour)
		w.OpenPage(operation("order-17"))
		w.EditRecord("order-17", func(r *store.Record) { *r = unknown })
		w.OpenPage("").WantHTML("1 operation needs you")
	})
}

func TestOverviewSortsBySeverityThenAge(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		for _, id := range []string{"order-3", "order-2"} {
			advanceTime(time.Minute)
			w.AddUnknownRefunds(id)
		}
		w.EditRecord("order-17", claimedByReconciler)
		w.OpenPage("").WantHTML("2 operations need you", "waiting for 1 min",
			"<h2>Unknown", "order-3", "order-2", "Unknown, reconciling", "order-17")
	})
}

func TestTrendChartShowsGapForMissingSamples(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		for _, wait := range []time.Duration{10 * time.Second, 80 * time.Second, 10 * time.Second} {
			w.OpenPage("")
			advanceTime(wait)
		}
		w.OpenPage("").WantHTML(`<polyline points="-3,0 0,0 10,0 "`, `<polyline points="87,0 90,0 100,0 "`,
			"no samples")
	})
}

func TestErrorTextIsShownVerbatim(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.RunRefund("mail", errors.New("smtp: 535"))
		w.OpenPage("").WantHTML("smtp: 535").Click("mail").WantHTML("smtp: 535").WantAbsent("Smtp").
			WantAbsent(">0:6:refund")
	})
}

// addOlder adds exhausted operations that have waited longer than the unknown refund.
func addOlder(w *testEnv, n int) {
	for i := range n {
		w.EditRecord("order-17", func(r *store.Record) {
			exhausted(r)
			r.Key.ID, r.Attention.At = strconv.Itoa(i), r.Attention.At.Add(-time.Hour)
		})
	}
}

func TestAnUnknownOutcomeComesBeforeAnyNumberOfOlderRecords(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		addOlder(w, 300)
		w.Store.Loads.Store(0)
		w.OpenPage("").WantHTML("301 operations are waiting", "<h2>Unknown", "order-17",
			"Exhausted")
		basetest.WantEqual(t, "loads", w.Store.Loads.Load(), 100)
		wantUntouched(t, w)
	})
}

func TestAnAttentionListTooLongToReadDoesNotHideAnUnknownOutcome(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		addOlder(w, 3000)
		w.Store.ListTime = 2 * time.Second // The request would time out before all pages were read.
		w.OpenPage("").WantHTML("At least", "may be missing", "<h2>Unknown", "order-17")
	})
}

func TestPartiallyReadAttentionListDoesNotShowAllClear(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.EditRecord("order-17", exhausted)
		w.Store.ListTime = 6 * time.Second
		w.OpenPage("").WantHTML("Cannot tell what needs you").WantAbsent("No operation needs attention")
	})
}

func TestTableWithoutTheIndexIsNeitherAnErrorNorAnAllClear(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.Store.ListErr = store.ErrNoIndex
		w.OpenPage("").WantHTML("This table has no index", "cannot show unknown outcomes").
			WantAbsent("No operation needs attention").WantAbsent("needs you").WantAbsent("Cannot tell")
	})
}

// addUnsent stores a producer's record with one unsent message.
func addUnsent(w *testEnv, id string) {
	w.EditRecord("order-17", func(r *store.Record) {
		r.Key.ID, r.State, r.Role, r.Outbox.Count = id, store.StateCompleted, store.RoleProduce, 1
		r.Outbox.Indexed = true
		r.Attention.Reasons, r.Attention.At = 0, time.Now()
	})
}

func TestUnsentMessagesAppearOnceTheRelayIsLate(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		addUnsent(w, "order-17")
		w.Store.Loads.Store(0)
		advanceTime(50 * time.Second)
		w.OpenPage("").WantHTML("Nothing needs you")
		for range 2 {
			advanceTime(10 * time.Second)
			w.OpenPage("").WantHTML("1 operation needs you", "Enqueued, messages not sent",
				"relay is running", "order-17")
		}
		basetest.WantEqual(t, "loads", w.Store.Loads.Load(), 1)
		wantUntouched(t, w)
		w.OpenPage(
			operation("order-17"),
		).WantHTML("A relay").Click("You sent the messages by hand").WantHTML("drops its unsent messages")
		w.EditRecord("order-17", func(r *store.Record) {
			r.Outbox.SentAt, r.Attention.At = time.Now(), time.Time{}
		})
		advanceTime(10 * time.Second)
		w.OpenPage("").WantHTML("Nothing needs you")
	})
}

func TestProducerRecordIsShownAsEnqueuedNotCompleted(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addUnsent(w, "produced")
		w.EditRecord("produced", func(r *store.Record) {
			r.Outbox.SentAt, r.Attention.At = time.Now(), time.Time{}
		})
		w.OpenPage(operation("produced")).WantHTML(">Enqueued<", "does not show whether a worker processed them").
			WantAbsent("It took effect").WantAbsent("A worker claimed the operation")
	})
}

func TestABacklogOfUnsentMessagesDoesNotHideAnUnknownOutcome(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		for i := range 5000 {
			addUnsent(w, strconv.Itoa(i))
		}
		advanceTime(time.Hour)
		w.EditRecord("order-17", func(r *store.Record) { r.Attention.At = time.Now() })
		w.OpenPage("").
			WantHTML("At least", "waiting for 60 min", "<h2>Unknown", "order-17", "Enqueued, messages not sent").
			WantAbsent("5,001")
	})
}

func TestABacklogOutsideTheScopeDoesNotHideAnUnknownOutcome(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		addUnsent(w, "first")
		for i := range 9000 {
			w.EditRecord("first", func(r *store.Record) { r.Key.Operation, r.Key.ID = "accept", strconv.Itoa(i) })
		}
		w.Store.Delete(consoletest.RefundKey("first"))
		w.Store.ListTime = time.Second // The request would time out before the whole backlog was read.
		advanceTime(time.Hour)
		w.OpenPage("").WantHTML("1 operation needs you", "<h2>Unknown", "order-17")
		w.Store.Delete(consoletest.RefundKey("order-17"))
		advanceTime(10 * time.Second)
		w.OpenPage("").WantHTML("Cannot count the unsent messages")
	}, func(c *console.Config) { c.Scope.Operation = "refund" })
}

func TestAnUnreadableRelayListDoesNotHideAnUnknownOutcome(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.Store.RelayErr = consoletest.ErrDown
		w.OpenPage("").WantHTML("1 operation needs you", "the server is down", "order-17").WantAbsent("stale")
		w.OpenPage("search?q=order").WantHTML("the server is down") // The search results may be incomplete.
		w.Store.Delete(consoletest.RefundKey("order-17"))
		advanceTime(10 * time.Second)
		w.OpenPage("").WantHTML("Cannot count the unsent messages", "the server is down").
			WantAbsent("too many").WantAbsent("No operation needs attention").
			WantAbsent("Waiting operations") // the trend chart
		w.Store.RelayErr = nil
		advanceTime(10 * time.Second)
		w.OpenPage("").WantHTML("Nothing needs you").WantAbsent("the server is down")
	})
}

func TestAResolvedStepWaitsForItsMessageInsteadOfNeedingYou(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		p := w.OpenPage(operation("order-17")).Click("The step “pay-back” took effect").
			Submit("Resolve", "reason=listed").Click("Overview")
		p.WantHTML("<h1>1 operation is waiting for its message", "order-17").WantAbsent("needs you")
		w.Queue.AddDeadLetters("order-17")
		advanceTime(10 * time.Second)
		p.Reload().WantHTML("1 dead letter needs you")
		advanceTime(2 * time.Hour)
		p.Reload().WantHTML("1 operation needs you")
	})
}

func TestEveryChipHasItsOwnName(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		addOlder(w, 8)
		w.EditRecord("0", func(r *store.Record) {
			r.Retry.FirstAttemptAt = r.CreatedAt
			r.Steps = []store.Step{{Name: "hold", StartedAt: r.CreatedAt, State: store.StepCompleted}}
		})
		w.EditRecord("1", func(r *store.Record) { // Its group differs from the next only in its choices.
			r.UnknownEffect, r.Retry.ExhaustedMessageID = store.UnknownEffectResolved, "m-1"
		})
		w.OpenPage("").WantHTML(`id="cause-3"`).WantHTML(">Exhausted · partially completed: 1<").
			WantHTML(">Exhausted: 7<").WantAbsent(">Exhausted: 1<")
	})
}
