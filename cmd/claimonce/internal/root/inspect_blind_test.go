package root_test

import (
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/consoletest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

const otherTenantsPayment = `[{"key":{"Tenant":"other-tenant","Operation":"refund","ID":"other-order"},"step":"pay"}]`

func TestToolsReportABlindLookupWithoutTheKeyOfTheMissedPayment(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		table, err := dynamo.New(dynamodb.NewFromConfig(h.aws()), "claimonce", dynamo.Config{})
		basetest.Must(t, err)
		rec := recordInState("unknown, lookup misses payments", keyOf("a"))
		rec.Recovery.Mode, rec.Recovery.MaxLatency = store.RerunUnlessStarted, time.Minute
		rec.Steps = []store.Step{{Name: "pay", State: store.StepUnknown, StartedAt: time.Now()}}
		_, err = table.CompareAndSwap(t.Context(), rec.Key, store.AbsentAt(time.Now()), rec)
		basetest.Must(t, err)
		time.Sleep(2 * time.Hour)

		want := func(what, got, text string) {
			t.Helper()
			isWrong := strings.Contains(got, "other-") || strings.Contains(got, "search_after") ||
				strings.Contains(got, "Trust an empty")
			if isWrong || !strings.Contains(got, text) {
				t.Errorf("%s: got %s, want %q, and neither the other key nor trust in the search", what, got, text)
			}
		}
		for command, text := range map[string]string{
			"list":                                "needs an operator; its lookup misses payments",
			"inspect " + rec.Key.StoreID():        "so nothing is resent",
			"inspect --json " + rec.Key.StoreID(): "blind_lookup",
			"list --json":                         "blind_lookup",
		} {
			want(command, h.exec(command, exitOK), text)
		}
		h.console("", func(b consoletest.BrowserPage) {
			for _, page := range []string{"", "operation?id=" + url.QueryEscape(rec.Key.StoreID())} {
				want("the console", b.Get(page).Body, "so nothing is resent")
			}
		})
	})
}
