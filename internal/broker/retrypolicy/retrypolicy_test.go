package retrypolicy_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/broker/retrypolicy"
)

const second, minute, hour = time.Second, time.Minute, time.Hour

func of(used, limit int) retrypolicy.ReceiveBudget {
	return retrypolicy.ReceiveBudget{Used: used, Limit: limit}
}

func TestDelaysStayWithinExpectedBounds(t *testing.T) {
	t.Parallel()
	backoff := retrypolicy.Backoff{Initial: second, Max: 10 * minute}
	for name, c := range map[string]struct{ got, minDelay, maxDelay time.Duration }{
		"outage, first receive":         {of(1, 5).OutageDelay(), 15 * second, 17 * second},
		"outage, uncounted":             {of(0, 0).OutageDelay(), 15 * second, 17 * second},
		"outage, second of five":        {of(2, 5).OutageDelay(), 93 * second, 103 * second},
		"outage, before the last":       {of(4, 5).OutageDelay(), hour, hour},
		"outage, tenth of a hundred":    {of(10, 100).OutageDelay(), 150 * second, 165 * second},
		"outage, tenth without a limit": {of(10, 0).OutageDelay(), 150 * second, 165 * second},
		"outage, far beyond the limit":  {of(1<<30, 2).OutageDelay(), hour, hour},

		"requeue with a spare receive":   {of(24, 100).StopOrPauseDelay(), 0, 0},
		"requeue on the last spare one":  {of(25, 100).StopOrPauseDelay(), 25 * second, 28 * second},
		"requeue, first of five":         {of(1, 5).StopOrPauseDelay(), 25 * second, 28 * second},
		"requeue without a limit":        {of(500, 0).StopOrPauseDelay(), 0, 0},
		"requeue beyond a quarter":       {of(26, 100).StopOrPauseDelay(), 25 * second, 28 * second},
		"requeue, third of five":         {of(3, 5).StopOrPauseDelay(), 200 * second, 220 * second},
		"requeue, fourth of five":        {of(4, 5).StopOrPauseDelay(), 16 * minute, 18 * minute},
		"requeue after the last receive": {of(5, 5).StopOrPauseDelay(), 0, 0},

		"first failure":         {backoff.DelayAfterFailure(1, retrypolicy.RandomJitter), second / 2, second},
		"late failure":          {backoff.DelayAfterFailure(25, retrypolicy.RandomJitter), 5 * minute, 10 * minute},
		"first unavailable":     {retrypolicy.UnavailableDelay(0, false), second / 2, second},
		"unavailable in outage": {retrypolicy.UnavailableDelay(hour, false), 5 * second, 10 * second},
		"unavailable, alone":    {retrypolicy.UnavailableDelay(hour, true), 150 * second, 5 * minute},
	} {
		if c.got < c.minDelay || c.got > c.maxDelay {
			t.Errorf("%s: got %v, want %v to %v", name, c.got, c.minDelay, c.maxDelay)
		}
	}
}

func TestLastFourWaitsAreStretched(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		budget            retrypolicy.ReceiveBudget
		visibility, least time.Duration
	}{
		{of(1, 5), 30 * second, 30 * second},
		{of(2, 5), 30 * second, 2 * minute},
		{of(3, 5), 30 * second, 8 * minute},
		{of(4, 5), 30 * second, 32 * minute},
		{of(1, 3), 30 * second, 30 * second},
		{of(2, 3), 30 * second, 2 * minute},
		{of(96, 100), 30 * second, 30 * second},
		{of(99, 100), minute, hour},
		{of(4, 5), 2 * hour, 2 * hour},
	} {
		most := min(c.least+c.least/10, max(hour, c.visibility))
		if got := c.budget.Stretch(second, c.visibility, retrypolicy.RandomJitter); got < c.least || got > most {
			t.Errorf("%+v, visibility %v: got %v, want %v to %v", c.budget, c.visibility, got, c.least, most)
		}
	}
	for budget, delay := range map[retrypolicy.ReceiveBudget]time.Duration{
		of(95, 100): second, of(500, 0): second, of(4, 5): 3 * hour,
	} {
		if got := budget.Stretch(delay, minute, retrypolicy.RandomJitter); got != delay {
			t.Errorf("%+v: got %v, want the requested delay of %v", budget, got, delay)
		}
	}
}

// Both docs/lambda.md and guarantee F2 in package sched (outages cause no dead letters) rely on these total delays.
func TestReceiveBudgetCoversLongOutage(t *testing.T) {
	t.Parallel()
	for limit, want := range map[int]time.Duration{5: 71 * minute, 100: 24 * hour} {
		var sum time.Duration
		for used := 1; used < limit; used++ {
			sum += of(used, limit).OutageDelay()
		}
		if sum < want {
			t.Errorf("%d receives cover an outage of %v, want at least %v", limit, sum, want)
		}
	}
}

func TestNearLimitCoversLastFourReceives(t *testing.T) {
	t.Parallel()
	for r, want := range map[retrypolicy.ReceiveBudget]bool{
		of(1, 5): false, of(2, 5): true, of(96, 100): false, of(97, 100): true, of(0, 4): true, of(500, 0): false,
	} {
		if r.NearLimit() != want {
			t.Errorf("%+v: got %t, want %t", r, r.NearLimit(), want)
		}
	}
}

func TestHandoffTimeoutGrowsAndLeavesAReserveOfReceives(t *testing.T) {
	t.Parallel()
	const stays = 0
	for r, want := range map[retrypolicy.ReceiveBudget]time.Duration{
		of(0, 0): 15 * second, of(1<<30, 0): hour,
		of(1, 100): 15 * second, of(2, 100): 21 * second, of(10, 100): 310 * second, of(18, 100): hour,
		of(74, 100): hour, of(75, 100): stays, of(101, 100): stays,
		of(1, 10): 15 * second, of(2, 10): stays,
		of(1, 8): 15 * second, of(1, 7): stays, of(1, 5): stays, of(1, 1): stays,
	} {
		got, ok := r.HandoffTimeout()
		if ok != (want != stays) || ok && got.Round(second) != want {
			t.Errorf("%+v: got %v and %t, want %v", r, got, ok, want)
		}
	}
}
