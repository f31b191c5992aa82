package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/store"
)

// letterView is a dead letter as --json prints it.
type letterView struct {
	ID        string    `json:"id,omitempty"` // the operation's id; empty if its key or its name is not known
	KeyHash   string    `json:"key_hash,omitempty"`
	Operation string    `json:"operation,omitempty"`
	Message   string    `json:"message"`
	DeadFor   string    `json:"dead_for,omitempty"` // empty if the broker moved it
	State     string    `json:"state"`
	SentAt    time.Time `json:"sent_at,omitzero"`
	Goes      bool      `json:"goes"`
	To        string    `json:"to,omitempty"` // the queue or topic, if the letter goes
	Why       string    `json:"why"`

	CanPayAgain bool   `json:"can_pay_again,omitempty"`
	Condition   string `json:"condition,omitempty"` // what must be true of the queue, if the letter goes
}

func viewOfLetter(l oncall.Letter, in oncall.Include) letterView {
	v := letterView{
		Message: l.Message.ID, DeadFor: l.Message.DeadFor, State: l.Record.State.String(),
		SentAt: l.Message.SentAt, Goes: l.Goes(in), Why: l.Why, CanPayAgain: l.Goes(in) && l.NeedsWarning(),
	}
	v.Operation = l.Record.Key.Operation
	if key := l.Record.Key; key.ID != "" && !l.Unplaced() {
		v.ID, v.KeyHash = key.StoreID(), key.Hash()
	}
	if v.Goes {
		v.To, v.Condition = l.To, l.Condition
	}
	switch {
	case l.Unreadable:
		v.State = "unreadable"
	case l.Fate == oncall.FateRefused && v.Condition != "":
		v.Why = "it waits for the finder of “" + l.Record.Source + "”; " + oncall.ThenAsksItsFinder
	case l.Fate == oncall.FateRefused && v.Goes && strings.Contains(l.Why, "--refused"):
		v.Why = "the worker checks it again, and runs it if the cause is mended"
	case l.Fate == oncall.FateFailed && v.Goes && l.NoEffect:
		v.Why = "it failed without an effect; it becomes retryable, then runs again with new downstream keys"
	case l.Fate == oncall.FateFailed && v.Goes:
		v.Why = "its failed record becomes retryable, then it runs again with new downstream keys"
	case l.Fate == oncall.FateFailed:
		v.Why = "it failed permanently (" + l.Record.Reason + "); to run it anyway, add --failed"
	}
	if l.Fate == oncall.FateFailed && l.Record.HalfDone() {
		v.Why += "; it is half done, and its finished steps don't run again"
	}
	if warning := l.TombstoneWarning(); !strings.HasSuffix(v.Why, warning) {
		v.Why += warning
	}
	return v
}

// printLetters prints what a redrive would do with each dead letter.
func (a *app) printLetters(letters []oncall.Letter, in oncall.Include, now time.Time) error {
	if a.asJSON {
		return printEach(a, letters, func(l oncall.Letter) letterView { return viewOfLetter(l, in) })
	}
	if len(letters) == 0 {
		fmt.Fprintln(a.out, "no dead letters found")
		return nil
	}
	going, risky := 0, 0
	columns(a.out, func(line func(...string)) {
		line("", "AGE", "REASON", "STATE", "OPERATION", "KEY", "WHAT HAPPENS")
		for _, l := range letters {
			verdict, v := "stays", viewOfLetter(l, in)
			if v.Goes {
				verdict = "goes"
				going++
			}
			if v.CanPayAgain {
				verdict = "goes!"
				risky++
			}
			if l.Record.State != store.StateAbsent {
				v.State = oncall.StateName(l.Record.State)
			} else if !l.Unreadable {
				v.State = "-"
			}
			line(verdict, age(now, v.SentAt), cmp.Or(v.DeadFor, "-"), v.State, cmp.Or(v.Operation, "?"),
				keyText(l.Record.Key), v.Why)
		}
	})
	fmt.Fprintf(a.out, "\n%d to send back, %d stay\n", going, len(letters)-going)
	if counts := countByDestination(letters, in); len(counts) > 1 {
		for _, to := range slices.Sorted(maps.Keys(counts)) {
			fmt.Fprintf(a.out, "%d to %s\n", counts[to], to)
		}
	}
	if risky > 0 {
		fmt.Fprintf(a.out, "%d marked with ! can take effect twice: first check for an earlier effect\n", risky)
	}
	a.printConditions(letters, in)
	return nil
}

func countByDestination(letters []oncall.Letter, in oncall.Include) map[string]int {
	counts := map[string]int{}
	for _, l := range letters {
		if l.Goes(in) {
			counts[l.To]++
		}
	}
	return counts
}

// printConditions comes last, so that the person reads it right before the question.
func (a *app) printConditions(letters []oncall.Letter, in oncall.Include) {
	printed := map[string]bool{}
	for _, l := range letters {
		if l.Goes(in) && l.Condition != "" && !printed[l.Condition] {
			fmt.Fprintf(a.out, "\n%s\n", sanitize(l.Condition))
			printed[l.Condition] = true
		}
	}
}

func keyText(key store.Key) string {
	if key.ID == "" || key.Tenant == "" {
		return cmp.Or(key.ID, "-")
	}
	return key.ID + " (" + key.Tenant + ")"
}
