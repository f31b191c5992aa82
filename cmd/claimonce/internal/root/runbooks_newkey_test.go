package root_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// These tests follow "Send a request under a new key" in docs/console.md, using that page's commands.

// A newKeyRequest is a message body. Its ID is separate from the message's key.
type newKeyRequest struct {
	ID    string
	Cents int
}

// A newKeyDrill adds the provider's payments and the application's tables to a drill. The provider ignores idempotency
// keys.
type newKeyDrill struct {
	*drill

	paid    []int          // the payments that stand, in cents
	oldPaid bool           // whether one of them was made under the old key
	ledger  map[string]int // cents by entry ID
	settled bool           // whether the order has a new key or was settled by hand
}

func withNewKeyDrill(t *testing.T, play func(*newKeyDrill)) {
	t.Helper()
	basetest.SkipIfShort(t)
	t.Parallel()
	book := runbook{commands: commandsIn(textBetween(t, consolePage, "## Resolve an unknown", "## Decide many"))}
	withCLI(t, func(_ *testing.T, h *harness) {
		play(&newKeyDrill{drill: newDrill(h, book, map[string]bool{}), ledger: map[string]int{}})
	})
}

func (d *newKeyDrill) deployHandler(f func(context.Context, *dedupe.Operation, newKeyRequest) (string, error)) {
	d.deploy(func(c *consumer.Config) { c.Handler = consumer.JSON(f) })
}

// addEntry ignores an ID that is already in the ledger, like the function of that name in docs/steps.md.
func (d *newKeyDrill) addEntry(id string, cents int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if _, exists := d.ledger[id]; !exists {
		d.ledger[id] = cents
	}
}

func (d *newKeyDrill) payStep(ctx context.Context, op *dedupe.Operation, cents int) (string, error) {
	return dedupe.Step(ctx, op, "pay", func(ctx context.Context, key string) (string, error) {
		_, err := d.callProvider(ctx, key)
		d.mu.Lock()
		defer d.mu.Unlock()
		if err == nil || errors.Is(err, errResponseLost) {
			d.paid = append(d.paid, cents)
			d.oldPaid = d.oldPaid || op.Key().ID == drillKey
		}
		return fmt.Sprint("re_", d.payments), err
	})
}

// withdraw reserves the money and then pays. It catches a decline, and leaves the release to the test, which plays the
// worker that consumes the outbox message.
func (d *newKeyDrill) withdraw(ctx context.Context, op *dedupe.Operation, r newKeyRequest) (string, error) {
	d.addEntry("reserve:"+r.ID, -r.Cents)
	id, err := d.payStep(ctx, op, r.Cents)
	if errors.Is(err, dedupe.ErrDeclined) {
		return "declined", nil
	}
	return id, err
}

func (d *newKeyDrill) payAndBook(ctx context.Context, op *dedupe.Operation, r newKeyRequest) (string, error) {
	id, err := d.payStep(ctx, op, r.Cents)
	if err == nil {
		d.addEntry("refund:"+r.ID, -r.Cents)
	}
	return id, err
}

// submit sends a request and runs the worker until the queue is empty, while the provider returns response.
func (d *newKeyDrill) submit(key, id string, cents int, response error) {
	d.t.Helper()
	d.exec(fmt.Sprintf(`send --queue refunds %s {"ID":%q,"Cents":%d}`, key, id, cents), exitOK)
	d.response = response
	d.drainQueue()
}

// followGuide replaces the request w-17 with one for the given amount. The numbers are those of the guide's steps.
func (d *newKeyDrill) followGuide(cents int) {
	if d.settled { // 1
		return
	}
	d.settled = true
	d.endOldOperation() // 2 and 3
	if d.oldPaid {      // 4
		d.runAndExpect("inspect", "  partial, terminated\n", "pay: completed")
		d.finishByHand(cents)
		return
	}
	d.wantAbsent(d.runAndExpect("inspect"), "may still pay")
	if reserved, ok := d.ledger["reserve:w-17"]; ok { // 5
		d.addEntry("release:w-17", -reserved)
	}
	if booked, ok := d.ledger["refund:w-17"]; ok {
		d.addEntry("return:w-17", -booked)
	}
	d.submit(drillKey+"-v2", "w-17-v2", cents, nil) // 6 and 7

	d.wantText("inspect -o refund -t acme "+drillKey+"-v2", "  completed\n") // 8
}

func (d *newKeyDrill) endOldOperation() {
	shown := d.runAndExpect("inspect")
	if strings.Contains(shown, "  completed\n") || strings.Contains(shown, "  declined\n") {
		return
	}
	terminate := plainTerminate
	if d.oldPaid {
		if strings.Contains(shown, "pay: unknown") {
			d.previewAndApply("--step pay-back --provider-id")
		}
		wantTexts(d.t, d.runMatching(terminate, exitRejected), "partially completed", triage.NewKeyDocLink)
		terminate = "--verified"
	}
	wantTexts(d.t, d.runMatching(terminate, exitOK, "--apply"), "done\n")
}

// finishByHand follows "If part of the work stands" for a payment that was too small.
func (d *newKeyDrill) finishByHand(cents int) {
	d.addEntry("refund:w-17", -d.paid[0])
	d.previewAndApply("--skip-steps")
	difference := cents - d.paid[0]
	d.paid = append(d.paid, difference)
	d.addEntry("difference:w-17", -difference)
}

// wantBooks delivers a late duplicate of the original request, and then checks the ledger and the payments that stand.
func (d *newKeyDrill) wantBooks(ledger map[string]int, paid ...int) {
	d.t.Helper()
	d.submit(drillKey, "w-17", 80, nil)
	if !slices.Equal(d.paid, paid) || !maps.Equal(d.ledger, ledger) {
		d.t.Errorf("got payments %v and ledger %v, want %v and %v", d.paid, d.ledger, paid, ledger)
	}
	d.wantText("list", "nothing found")
}

func TestNewKeyGuideDebitsADeclinedWithdrawalOnce(t *testing.T) {
	t.Parallel()
	for name, released := range map[string]bool{"already released": true, "release still queued": false} {
		t.Run(name, func(t *testing.T) {
			withNewKeyDrill(t, func(d *newKeyDrill) {
				d.deployHandler(d.withdraw)
				d.submit(drillKey, "w-17", 80, errDeclined)
				if released {
					d.addEntry("release:w-17", 80)
				}
				d.runAndExpect("inspect", triage.NewKeyDocLink)
				d.followGuide(80)
				d.addEntry("release:w-17", 80) // The handler's release message arrives, or arrives again.
				d.wantBooks(map[string]int{"reserve:w-17": -80, "release:w-17": 80, "reserve:w-17-v2": -80}, 80)
			})
		})
	}
}

func TestNewKeyGuideReleasesTheReservationOfACorrectedWithdrawal(t *testing.T) {
	withNewKeyDrill(t, func(d *newKeyDrill) {
		d.deployHandler(d.withdraw)
		d.submit(drillKey, "w-17", 80, errNotSent)
		d.followGuide(100)
		d.wantBooks(map[string]int{"reserve:w-17": -80, "release:w-17": 80, "reserve:w-17-v2": -100}, 100)
	})
}

func TestNewKeyGuideReissuesARefundOnceIfItsReturnIsReportedTwice(t *testing.T) {
	t.Parallel()
	for name, overlooked := range map[string]bool{"the reissue is noticed": false, "the reissue is overlooked": true} {
		t.Run(name, func(t *testing.T) {
			withNewKeyDrill(t, func(d *newKeyDrill) {
				d.deployHandler(d.payAndBook)
				d.submit(drillKey, "w-17", 80, nil)
				d.paid, d.oldPaid = nil, false // The bank returns the refund.
				statement := fmt.Sprintf("ID,Reference,Status\nre_1,%[1]s,paid\nret_1,%[1]s,returned\n", d.providerKey)
				d.wantReturnReportedNextNight(statement)
				d.followGuide(80)

				d.wantReturnReportedNextNight(statement + "re_2," + d.providerKey + ",paid\n")
				d.settled = !overlooked
				d.followGuide(80)
				d.wantBooks(map[string]int{"refund:w-17": -80, "return:w-17": 80, "refund:w-17-v2": -80}, 80)
			})
		})
	}
}

// wantReturnReportedNextNight waits a day and then compares the last two days, as docs/reconciliation.md recommends.
func (d *newKeyDrill) wantReturnReportedNextNight(statement string) {
	d.t.Helper()
	time.Sleep(day)
	now := time.Now().UTC()
	line := fmt.Sprintf("compare -o refund --from %s --to %s --paid Status=paid --returned Status=returned %s",
		now.Add(-2*day).Format(time.DateOnly), now.Format(time.DateOnly), d.file("statement.csv", statement))
	wantTexts(d.t, d.exec(line, exitDiscrepancies), "returned: ", triage.NewKeyDocLink)
}

func TestNewKeyGuideDoesNotRepeatAPaymentThatStands(t *testing.T) {
	t.Parallel()
	for name, response := range map[string]error{"completed step": nil, "lost response": errResponseLost} {
		t.Run(name, func(t *testing.T) {
			withNewKeyDrill(t, func(d *newKeyDrill) {
				d.deployHandler(func(ctx context.Context, op *dedupe.Operation, r newKeyRequest) (string, error) {
					if _, err := d.payStep(ctx, op, r.Cents); err != nil {
						return "", err
					}
					return "", dedupe.NotCommitted(errors.New("the ledger is down"))
				})
				d.submit(drillKey, "w-17", 80, response)
				d.deployHandler(d.payAndBook)
				d.followGuide(100)
				d.wantBooks(map[string]int{"refund:w-17": -80, "difference:w-17": -20}, 80, 20)
				d.wantState(keyOf(drillKey), store.StateCompleted)
			})
		})
	}
}
