package main

import (
	"context"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// letterView is a dead letter as --json prints it.
type letterView struct {
	ID      string    `json:"id,omitempty"` // of its operation; empty if the message does not tell it
	KeyHash string    `json:"key_hash,omitempty"`
	Message string    `json:"message"`
	DeadFor string    `json:"dead_for,omitempty"` // empty: the broker moved it by itself
	State   string    `json:"state"`
	SentAt  time.Time `json:"sent_at,omitzero"`
	Goes    bool      `json:"goes"`
	Why     string    `json:"why"`
}

func viewOfLetter(l letter) letterView {
	v := letterView{
		Message: l.message.ID, DeadFor: l.message.DeadFor, State: l.ahead.Record.State.String(),
		SentAt: l.message.SentAt, Goes: l.goes, Why: l.why,
	}
	if key := l.ahead.Record.Key; key.ID != "" {
		v.ID, v.KeyHash = key.StoreID(), key.Hash()
	}
	return v
}

// tell prints what would happen to each dead letter, and counts them.
func (a *app) tell(letters []letter, now time.Time) (goes, stays int) {
	for _, l := range letters {
		if l.goes {
			goes++
		} else {
			stays++
		}
		if a.asJSON {
			_ = a.print(viewOfLetter(l))
		}
	}
	if a.asJSON {
		return goes, stays
	}
	if len(letters) == 0 {
		fmt.Fprintln(a.out, "no dead letters found")
		return 0, 0
	}
	columns(a.out, func(line func(...string)) {
		line("", "SENT", "DEAD FOR", "STATE", "ID", "WHAT COMES OF IT")
		for _, l := range letters {
			word, v := "stays", viewOfLetter(l)
			if l.goes {
				word = "goes"
			}
			if v.State == dedupe.StateAbsent.String() {
				v.State = "-"
			}
			line(word, age(now, v.SentAt), orDash(v.DeadFor), v.State, orDash(v.ID), v.Why)
		}
	})
	fmt.Fprintf(a.out, "\n%d to send back, %d stay\n", goes, stays)
	return goes, stays
}

func orDash(s string) string {
	if s == "" {
		return "-"
	}
	return s
}

// A pace spreads calls evenly.
type pace struct{ every time.Duration }

func newPace(perSecond float64) *pace {
	if perSecond <= 0 {
		return &pace{}
	}
	return &pace{time.Duration(float64(time.Second) / perSecond)}
}

func (p *pace) wait(ctx context.Context) error {
	if p.every == 0 {
		return context.Cause(ctx)
	}
	t := time.NewTimer(p.every)
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
