package consumer_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

func TestUSR16_DefaultsOutlastAnHourOfProviderOutage(t *testing.T) {
	for _, kind := range []string{"standard", "FIFO"} {
		t.Run(kind, func(t *testing.T) {
			inCloud(t, func(t *testing.T, r *rig) {
				r.cfg.Ledger.AttemptBound = 0
				if kind == "FIFO" {
					r.cloud.useFIFO("60", 100)
					r.cloud.toGroup("g", "k1", "k2")
				} else {
					r.cloud.maxReceives(100) // as in localstack/ and the Terraform module
					r.cloud.keyed("k1", `{"amount":1}`)
				}
				back := time.Now().Add(time.Hour)
				r.handle = func(context.Context, *dedupe.Operation, order) (string, error) {
					if time.Now().Before(back) {
						return "", dedupe.NotCommitted(errPlain)
					}
					return "done", nil
				}
				r.work(time.Hour + 11*time.Minute)
				r.cloud.wantEmpty()
			})
		})
	}
}

func TestUSR16_ShortestBackoffsAddUpToAnHour(t *testing.T) {
	inBubble(t, func(t *testing.T, r *rig) {
		r.cfg.Ledger.AttemptBound = 0
		r.handle = func(context.Context, *dedupe.Operation, order) (string, error) { return "", errPlain }
		r.queue.send(message("k", `{"amount":1}`))
		r.work(3 * time.Hour)
		r.wantRuns("k", dedupe.DefaultAttemptBound)
		var shortest time.Duration
		for i, got := range r.queue.entry("m-k").delays {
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
