package main

import (
	"fmt"
	"math"
	"math/rand/v2"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/ops/audit"
)

// healthyDay invents the audit trail of the day before the incident, so that the console has work to show.
// These refunds have no records, and a label on their own pages says so.
func healthyDay(now time.Time) (entries []audit.Entry) {
	dice := rand.New(rand.NewPCG(1, 2))
	for n, ago := 4001, 24*time.Hour; ago > time.Minute; n++ {
		key := dedupe.Key{Operation: "refund", ID: fmt.Sprint("order-", n)}
		e := audit.Entry{
			Time: now.Add(-ago).UTC(), Operation: key.Operation, KeyHash: key.Hash(), Key: key.ID, To: "absent",
			Labels:   map[string]string{"amount": fmt.Sprintf("%d.%d0 EUR", 5+dice.IntN(200), dice.IntN(10))},
			Duration: time.Duration(120+dice.IntN(700)) * time.Millisecond,
		}
		switch luck := dice.IntN(100); {
		case luck < 3:
			entries = append(entries, attempt(e, "fail", "failed", "declined", "the card has expired")...)
		case luck < 9:
			entries = append(entries, attempt(e, "release", "retryable", "not_begun", "429 Too Many Requests")...)
			e.Time, e.To = e.Time.Add(5*time.Second), "retryable"
			fallthrough
		default:
			entries = append(entries, attempt(e, "complete", "completed", "finished", "")...)
		}
		busy := 1.3 - math.Cos((ago.Hours()+3)*math.Pi/12) // The rate peaks once a day.
		ago -= time.Duration((0.3 + dice.Float64()) * float64(2*time.Minute) / busy)
	}
	return entries
}

// attempt returns the claim and the outcome of one attempt. e has the time, and the state before it in To.
func attempt(e audit.Entry, event, state, stepState, failure string) []audit.Entry {
	claim, end := e, e
	claim.Event, claim.From, claim.To, claim.Duration = "claim", e.To, "in_progress", 0
	claim.Labels = map[string]string{"amount": e.Labels["amount"], "note": "invented for the drill, without a record"}
	end.Event, end.From, end.To, end.Failure, end.Time = event, claim.To, state, failure, e.Time.Add(e.Duration)
	end.Steps = []audit.Step{{Name: "pay-back", Began: e.Time.Add(8 * time.Millisecond), State: stepState}}
	return []audit.Entry{claim, end}
}
