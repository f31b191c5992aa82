package console_test

import (
	"errors"
	"net/url"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

func TestOperationPageShowsEarlierErrorsWithoutDetailsInTheAuditTrail(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		key := consoletest.RefundKey("payout-1")
		payout := consoletest.ThreeStepPayout{Dedupe: w.Config.Client.Dedupe, Key: key, Recovery: dedupe.AtMostOnce()}
		payout.RunOnce(t.Context(), dedupe.NotCommitted(errors.New("bank: <closed>")))
		advanceTime(time.Minute)
		payout.RunOnce(t.Context(), nil)
		w.OpenPage("operation?id="+url.QueryEscape(key.StoreID())).WantHTML("Failures and decisions",
			"bank: <closed>", "attempt of 2000-01-01T00:01:00Z")
	})
}

func TestOperationPageSaysInWhichAttemptEachStepTookEffect(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		hasTrail          bool
		reserve, transfer string
	}{
		"with an audit trail": {true, "Took effect in attempt 1.", "Took effect in attempt 3."},
		"without one": {
			false, "Took effect in the attempt that was running at 2000-01-01 00:00:00 UTC.",
			"Took effect in the attempt that was running at 2000-01-01 00:02:00 UTC.",
		},
	} {
		t.Run(name, func(t *testing.T) {
			withConsole(t, func(t *testing.T, w *testEnv) {
				payout := newPayout(w, dedupe.AtMostOnce())
				for _, bank := range []error{errClosed, errClosed, nil} {
					payout.RunOnce(t.Context(), bank)
					advanceTime(time.Minute)
				}
				w.OpenPage(operation("payout-1")).WantText("reserve "+c.reserve, "transfer "+c.transfer,
					"notify "+c.transfer)
			}, func(cfg *console.Config) {
				if !c.hasTrail {
					cfg.Client.AuditReader = nil
				}
			})
		})
	}
}

var errClosed = dedupe.NotCommitted(errors.New("bank: closed"))

func newPayout(w *testEnv, recovery dedupe.Recovery) consoletest.ThreeStepPayout {
	key := consoletest.RefundKey("payout-1")
	return consoletest.ThreeStepPayout{Dedupe: w.Config.Client.Dedupe, Key: key, Recovery: recovery}
}

func TestOperationPageNamesNoAttemptThatIsNotProved(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		// The operator may have paid by hand.
		w.OpenPage(operation("order-17")).WantAbsent("Took effect in").Click(allDone).Submit("Resolve", "reason=paid").
			Click("order-17").WantText("pay-back ann recorded that it took effect, in or after attempt 1.")

		// The provider may only have replayed its first response. The harness's trail also lacks the retry's claim.
		payout := newPayout(w, dedupe.SameKey(24*time.Hour))
		payout.RunOnce(t.Context(), errors.New("no response"))
		advanceTime(time.Minute)
		payout.RunOnce(t.Context(), nil)
		const retry = "Took effect in the attempt that was running at 2000-01-01 00:01:00 UTC"
		p := w.OpenPage(operation("payout-1"))
		p.WantText("transfer "+retry+", or in an earlier one.", "notify "+retry+".")

		// An older release has dropped the history.
		w.EditRecord("payout-1", func(r *store.Record) { r.History = nil })
		p.Reload().WantText("transfer First started at 2000-01-01 00:00:00 UTC.", "notify "+retry+".")
	})
}
