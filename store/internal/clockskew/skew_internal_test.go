package clockskew

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestLocalClockJumpIsDetectedBeforeNextResponse(t *testing.T) {
	t.Parallel()
	for _, jump := range []time.Duration{time.Hour, -time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			var e Estimator
			e.AddSample(time.Now(), time.Now(), time.Now(), time.Second)
			e.sampledAtWall = e.sampledAtWall.Add(-jump) // Simulate a clock jump by shifting the sample's timestamp.
			if got, _ := e.Estimate(); got != jump {
				t.Errorf("before a response: got %v, want %v", got, jump)
			}
			e.AddSample(time.Now(), time.Now(), time.Now().Add(-jump), time.Second)
			if got, _ := e.Estimate(); got != jump {
				t.Errorf("after a response: got %v, want %v", got, jump)
			}
		})
	}
}
