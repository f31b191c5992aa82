package console_test

import (
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/triage"
)

func TestUnknownOperationShowsAllItsAdviceButEachKeyOnce(t *testing.T) {
	withConsole(t, func(t *testing.T, w *testEnv) {
		rec := w.LoadRecord("order-17")
		key := rec.DownstreamKeys("pay-back")[0]
		p := w.OpenPage(operation("order-17"))
		basetest.WantEqual(t, "copies of the key", strings.Count(p.Body, key), 1)
		client := triage.Client{Dedupe: w.Config.Client.Dedupe}
		for _, sentence := range client.Advise(rec).Text {
			if !strings.Contains(sentence, key) {
				p.WantHTML(sentence, "2. Record what you found")
			}
		}
	})
}
