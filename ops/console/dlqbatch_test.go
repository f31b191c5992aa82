package console_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/queue"
)

const findDeadLetter = "If its message is a dead letter"

func TestHeldDeadLettersShowTheCurrentStateOfTheirRecords(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.EditRecord("order-17", exhausted)
		w.Queue.AddDeadLetters("order-17")
		list := receiveDeadLetters(w).WantHTML("checked", "It runs again")
		detail := list.Click("order-17")
		w.OpenPage(operation("order-17")).Click("The operation is no longer needed").Submit("Terminate", "reason=old")
		detail.Reload().WantHTML("It is terminated").WantAbsent("Preview the redrive")
		list.Reload().WantHTML("It is terminated").WantAbsent("Select order-17")
		basetest.WantEqual(t, "polls", w.Queue.Opens.Load(), 1)
	})
}

// Rule 5: the preview showed a safe redrive, so it must not send a dead letter that has become risky.
func TestReloadInAnotherTabDoesNotRenewAnOldPreview(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.EditRecord("order-17", exhausted)
		w.Queue.AddDeadLetters("order-17")
		preview := previewRedrive(w)
		w.EditRecord("order-17", inDoubt)
		w.OpenPage("deadletters").WantHTML("can take effect twice")
		preview.Submit("Redrive", "reason=fixed").WantHTML("Skipped", "has changed")
		wantSent(t, w, "[]")
	})
}

func TestNothingIsPreselectedIfTheRecordsCannotBeReread(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.EditRecord("order-17", exhausted)
		w.Queue.AddDeadLetters("order-17")
		list := receiveDeadLetters(w)
		w.Store.LoadErr = consoletest.ErrDown
		list.Reload().WantHTML("may be out of date", "the server is down", "order-17").WantAbsent("checked")
	})
}

func TestFindingADeadLetterKeepsAnotherTabsRedrive(t *testing.T) {
	t.Parallel()
	for _, heldAlready := range []bool{true, false} {
		t.Run(fmt.Sprint("held already: ", heldAlready), func(t *testing.T) {
			withConsole(t, func(t *testing.T, w *testEnv) {
				w.Queue.AddDeadLetters("first")
				if heldAlready {
					w.Queue.AddDeadLetters("order-17")
				}
				other := receiveDeadLetters(w).Click("first").Submit("Preview the redrive")
				if !heldAlready {
					w.Queue.AddDeadLetters("second", "order-17")
				}
				own := w.OpenPage(operation("order-17")).Click(runAgain).Submit("Allow retry", "reason=not listed").
					Submit("Find its dead letter").WantAbsent(">first<").WantAbsent(">second<")
				other.Submit("Redrive", "reason=fixed").WantHTML("Done")
				own.Submit("Redrive", "reason=not listed").WantHTML("Done")
				wantSent(t, w, "[first order-17]")
			})
		})
	}
}

func TestFindingNoDeadLetterKeepsAnotherTabsRedrive(t *testing.T) {
	withConsole(t, func(_ *testing.T, w *testEnv) {
		w.EditRecord("order-17", exhausted)
		w.Queue.AddDeadLetters("a")
		other := previewRedrive(w)
		w.OpenPage(operation("order-17")).Submit(findDeadLetter).WantHTML("No dead letter was found")
		other.Submit("Redrive", "reason=fixed").WantHTML("Done")
	})
}

func TestDecisionsShowsThatARedriveFailed(t *testing.T) {
	t.Parallel()
	for want, err := range map[string]error{
		"Redrive failed: check permissions and settings": queue.ErrMisconfigured,
		"Redriven, but still a dead letter":              dlqmeta.ErrRedriveNotDeleted,
		"Redrive failed or was not confirmed":            consoletest.ErrDown,
	} {
		t.Run(want, func(t *testing.T) {
			withConsole(t, func(t *testing.T, w *testEnv) {
				w.Queue.AddDeadLetters("a")
				w.Queue.SendErr = err
				preview := previewRedrive(w)
				preview.Submit("Redrive", "reason=fixed").Click("Decisions").WantHTML(want).WantAbsent("Redrove")
				w.Queue.SendErr = nil
				p := preview.Submit("Redrive", "reason=fixed").Click("Decisions").WantHTML("Redrove the message", want)
				basetest.WantEqual(t, "redrives shown as sent", strings.Count(p.Body, "Redrove"), 1)
			})
		})
	}
}

func TestPollingKeepsAColleaguesRedrive(t *testing.T) {
	t.Parallel()
	for _, page := range []string{"./", "deadletters"} {
		t.Run(page, func(t *testing.T) {
			withConsole(t, func(t *testing.T, w *testEnv) {
				w.Queue.AddDeadLetters("first")
				bob := w.NewTab("bob", consoletest.AllPermissions).Get(page)
				ann := previewRedrive(w)
				w.Queue.AddDeadLetters("second")
				bob.Submit("Poll for messages").WantHTML("on behalf of ann", "cancels", ">first<", ">second<")
				ann.Submit("Redrive", "reason=fixed").WantHTML("Done")
				wantSent(t, w, "[first]")
			})
		})
	}
}

func TestRedriveOfReleasedDeadLettersShowsItsReason(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		w.Queue.AddDeadLetters("a")
		ann := previewRedrive(w)
		w.NewTab("bob", consoletest.AllPermissions).Get("deadletters").Submit("Poll again")
		ann.Submit("Redrive", "reason=see ticket 4711").WantHTML("were redriven or released", "see ticket 4711")
		wantSent(t, w, "[]")
	})
}

// A heldQueue can be counted. With a holdTime, it takes back the dead letters that a poll did not select, as SQS does.
// Without one, it holds them until the batch is closed, as Kafka does.
type heldQueue struct {
	admin.Queue
	holdTime time.Duration
}

func (q heldQueue) OpenRedriver(ctx context.Context) (*admin.Redriver, error) {
	redriver, err := q.Queue.OpenRedriver(ctx)
	redriver.HoldTime = q.holdTime
	redriver.Count = func(ctx context.Context) (int64, error) {
		depth, err := q.Depth(ctx)
		return depth.DeadLetters, err
	}
	return redriver, err
}

func TestListSaysThatItHoldsOnlyOneOperationsDeadLetters(t *testing.T) {
	t.Parallel()
	for broker, holdTime := range map[string]time.Duration{"offsets": 0, "visibility timeout": 15 * time.Minute} {
		for _, total := range []int{6, 70} {
			t.Run(fmt.Sprint(broker, " ", total), func(t *testing.T) {
				withConsole(t, func(t *testing.T, w *testEnv) {
					w.EditRecord("order-17", exhausted)
					for i := range total - 1 {
						w.Queue.AddDeadLetters(fmt.Sprint("other-", i))
					}
					w.Queue.AddDeadLetters("order-17")
					own := w.OpenPage(operation("order-17")).Submit(findDeadLetter)
					list := w.OpenPage("deadletters").WantHTML(fmt.Sprint("shows 1 of about ", total)).
						Submit("Poll for the rest").WantAbsent("Poll for the rest")
					basetest.WantEqual(t, "rows", strings.Count(list.Body, `class="row"`), min(total, 50))
					basetest.WantEqual(t, "says that some are missing",
						strings.Contains(list.Body, "read 50 of about 70"), total > 50)
					own.Submit("Redrive", "reason=fixed").WantHTML("Done")
					wantSent(t, w, "[order-17]")
				}, func(c *console.Config) {
					c.Client.Queues["refund"] = heldQueue{c.Client.Queues["refund"], holdTime}
				})
			})
		}
	}
}

// A countedQueue tells a poll how many dead letters there are, as the real brokers do.
type countedQueue struct{ admin.Queue }

func (q countedQueue) OpenRedriver(ctx context.Context) (*admin.Redriver, error) {
	redriver, err := q.Queue.OpenRedriver(ctx)
	redriver.Count = func(ctx context.Context) (int64, error) {
		depth, err := q.Depth(ctx)
		return depth.DeadLetters, err
	}
	return redriver, err
}

func TestFullListSaysHowToReachTheOtherDeadLetters(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		addNumberedDeadLetters(w, 60)
		w.EditRecord("order-17", exhausted)
		w.Queue.AddDeadLetters("order-17")
		receiveDeadLetters(w).WantAbsent("order-17").
			WantHTML("50 of about 61", "open its operation", "<code>claimonce redrive -o refund --queue refunds</code>")
		w.OpenPage(operation("order-17")).Submit(findDeadLetter).Submit("Redrive", "reason=fixed")
		wantSent(t, w, "[order-17]")
	}, func(c *console.Config) { c.Client.Queues["refund"] = countedQueue{c.Client.Queues["refund"]} })
}

func TestFindingTheDeadLetterOfACompletedOperationSaysThatThereIsNothingToDo(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		report := w.OpenPage(operation("order-17")).Click(runAgain).Submit("Allow retry", "reason=not listed")
		w.RunRefund("order-17", nil)
		report.Submit("Find its dead letter").WantHTML("Nothing to do").WantAbsent("claimonce redrive")
		basetest.WantEqual(t, "polls", w.Queue.Opens.Load(), 0)
	})
}
