package consumer_test

import (
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/store"
)

func TestUSR16_ShortestBackoffsAddUpToAnHour(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Ledger.AttemptBound = 0
		r.Handle = workertest.Fails(errPlain)
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(3 * time.Hour)
		r.WantRuns("k", engine.DefaultAttemptBound)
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

func TestRetriesEndWhenTheProviderForgetsTheKey(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.Config.Recovery = dedupe.SameKey(time.Minute)
		r.Config.Ledger.AttemptBound = 100
		r.Handle = workertest.InStep(workertest.Fails(errPlain))
		r.Queue.Send(message("k", `{"amount":1}`))
		r.Work(10 * time.Minute)
		if got := r.Ran("k"); got < 2 {
			t.Errorf("got %d runs, want retries while the provider remembers the key", got)
		}
		r.WantState("k", store.StateUnknown)
	})
}
