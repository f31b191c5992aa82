package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// This file holds what the previews of dead-letters, redrive and discard have in common.

// deadLetterFactsJSON holds the fields of a dead letter's --json form that don't depend on the command.
type deadLetterFactsJSON struct {
	ID               string    `json:"id,omitempty"` // the record's id; empty if the key or operation is not known
	KeyHash          string    `json:"key_hash,omitempty"`
	Operation        string    `json:"operation,omitempty"`
	MessageID        string    `json:"message_id"`
	DeadLetterReason string    `json:"dead_letter_reason,omitempty"` // empty if the broker moved the message
	MovedBySQS       bool      `json:"moved_by_sqs,omitempty"`
	State            string    `json:"state"`
	CompletedSteps   string    `json:"completed_steps,omitempty"` // set only if the operation has not completed
	SentAt           time.Time `json:"sent_at,omitzero"`
}

func newDeadLetterFactsJSON(l triage.DeadLetter, now time.Time) deadLetterFactsJSON {
	v := deadLetterFactsJSON{
		MessageID: l.Message.ID, DeadLetterReason: l.Message.DeadLetterReason,
		State: string(rules.StateOf(&l.Record, now)), CompletedSteps: triage.CompletedSteps(l.Record),
		SentAt: l.Message.SentAt, MovedBySQS: l.WasMovedBySQS(),
	}
	v.Operation = l.Record.Key.Operation
	if key := l.Record.Key; key.ID != "" && !l.LacksOperationName() {
		v.ID = key.StoreID()
		v.KeyHash = key.Hash()
	}
	if l.RecordUnreadable {
		v.State = "unreadable"
	}
	return v
}

// deadLetterCells returns the cells of a preview's columns from TENANT to STATE.
func deadLetterCells(l triage.DeadLetter, now time.Time) []string {
	v := newDeadLetterFactsJSON(l, now)
	if l.Record.State != store.StateAbsent {
		v.State = withCompletedSteps(triage.StateName(dedupe.State(v.State)), l.Record)
	} else if !l.RecordUnreadable {
		v.State = "-"
	}
	tenant, operation, key := keyTableCells(l.Record.Key)
	if l.TenantGuessed {
		tenant, v.State = tenant+"?", v.State+"?"
	}
	if v.Operation == "" {
		operation = "?"
	}
	return []string{tenant, operation, key, formatAge(now, v.SentAt), reasonCell(l), v.State}
}

func reasonCell(l triage.DeadLetter) string {
	if l.WasMovedBySQS() {
		return "moved by SQS"
	}
	return cmp.Or(l.Message.DeadLetterReason, "-")
}

// printTotals summarizes a preview that is too long to read, by the values that --only and --last-error select.
func (a *app) printTotals(deadLetters []triage.DeadLetter) {
	const longPreview = 20
	if len(deadLetters) <= longPreview {
		return
	}
	a.printMostCommon("REASON (--only)", deadLetters, reasonCell)
	a.printMostCommon("LAST ERROR (--last-error)", deadLetters, triage.DeadLetter.OwnLastError)
}

// printMostCommon prints how many dead letters have each of the most common values, and one count for the rest,
// including those whose value is empty.
func (a *app) printMostCommon(heading string, deadLetters []triage.DeadLetter, valueOf func(triage.DeadLetter) string) {
	const maxValues = 5
	counts := map[string]int{}
	for _, l := range deadLetters {
		if value := valueOf(l); value != "" {
			counts[value]++
		}
	}
	if len(counts) == 0 {
		return
	}
	values := slices.SortedFunc(maps.Keys(counts), func(x, y string) int {
		return cmp.Or(cmp.Compare(counts[y], counts[x]), cmp.Compare(x, y))
	})
	fmt.Fprintln(a.stdout)
	printColumns(a.stdout, func(line func(...string)) {
		line("COUNT", heading)
		rest := len(deadLetters)
		for _, value := range values[:min(len(values), maxValues)] {
			line(strconv.Itoa(counts[value]), value)
			rest -= counts[value]
		}
		if rest > 0 {
			line(strconv.Itoa(rest), "(all others)")
		}
	})
}
