//go:build long

package demo

import (
	"fmt"
	"testing"
)

func TestEveryFaultWithEveryOutcomeAndWebhookPaysOnce(t *testing.T) {
	t.Parallel()
	for _, f := range allFaults() {
		for _, o := range []outcome{pays, failsLater, declines} {
			for _, w := range []webhookTiming{once, early, twice, never} {
				t.Run(fmt.Sprintf("%s, outcome %d, webhook %d", f, o, w), func(t *testing.T) {
					wantPaidOnce(t, scenario{fault: f, outcome: o, webhook: w}, string(f))
				})
			}
		}
	}
}
