package consumer_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

func TestUSR16_ShortestBackoffsAddUpToAnHour(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Ledger.AttemptBound = 0
		r.Handle = func(context.Context, *dedupe.Operation, order) (string, error) { return "", errPlain }
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(3 * time.Hour)
		r.WantRuns("k", dedupe.DefaultAttemptBound)
		var shortest time.Duration
		for i, got := range r.Queue.Entry("m-k").Delays {
			most := min(time.Second<<i, 10*time.Minute)
			if got < most/2 || got > most {
				t.Errorf("delay after attempt %d: got %v, want %v to %v", i+1, got, most/2, most)
			}
			shortest += most / 2
		}
		if shortest <= time.Hour {
			t.Errorf("with the worst jitter all attempts take %v, want more than an hour", shortest)
		}
	})
}
