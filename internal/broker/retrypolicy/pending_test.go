package retrypolicy_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
)

func noJitter(time.Duration) time.Duration { return 0 }

func TestMessageWaitsOutPendingOperationButHTTPClientPolls(t *testing.T) {
	t.Parallel()
	type pending = retrypolicy.Pending
	for name, c := range map[string]struct {
		pending          pending
		redelivery, poll time.Duration
	}{
		"young attempt":     {pending{Age: 4 * second, IsRunning: true, LeaseLeft: minute}, minute, 2 * second},
		"old attempt":       {pending{Age: 5 * minute, IsRunning: true, LeaseLeft: minute}, 5 * minute, 30 * second},
		"lease almost over": {pending{Age: minute, IsRunning: true, LeaseLeft: second}, minute, second},
		"lookup is near":    {pending{Age: minute, UntilFirstLookup: 5 * second}, 8 * second, 6 * second},
		"lookup is far":     {pending{Age: minute, UntilFirstLookup: 2 * hour}, hour, 30 * second},
		"resend":            {pending{Age: minute, UntilResend: 2 * hour}, 2*hour + 3*second, 2*hour + second},
		"distant resend":    {pending{Age: minute, UntilResend: 24 * hour}, 12 * hour, 24*hour + second},
		"lookup backoff":    {pending{Age: hour, UntilNextLookup: 10 * second}, 10 * second, 30 * second},
		"overdue lookup":    {pending{Age: minute, UntilFirstLookup: -second, UntilResend: -1}, minute, 30 * second},
		"week-old attempt":  {pending{Age: 7 * 24 * hour}, hour, 30 * second},
		"new attempt":       {pending{}, second, 0},
	} {
		if got := c.pending.RedeliveryDelay(noJitter); got != c.redelivery {
			t.Errorf("%s: got a redelivery after %v, want %v", name, got, c.redelivery)
		}
		if got := c.pending.PollDelay(); got != c.poll {
			t.Errorf("%s: got a poll after %v, want %v", name, got, c.poll)
		}
	}
}
