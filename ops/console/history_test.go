package console_test

import (
	"errors"
	"net/url"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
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
