package cli

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestShortStagesDoNotAddUpToALongSilence(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var stderr strings.Builder
		start := (&Terminal{Stderr: &stderr}).progressIfSlow(t.Context())
		// The second stage is too short to be shown.
		for i, length := range []time.Duration{58 * time.Second, 4 * time.Second, 10 * time.Second} {
			advance, finish := start(fmt.Sprint("in stage ", i), 2)
			time.Sleep(length)
			advance(1)
			finish()
		}
		basetest.WantEqual(t, "stderr", stderr.String(), "1 in stage 2 so far, about 10s left\n")
	})
}
