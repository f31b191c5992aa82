package dlqcmd

import (
	"cmp"
	"time"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/redrive"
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

func newDeadLetterFactsJSON(l redrive.DeadLetter, now time.Time) deadLetterFactsJSON {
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
func deadLetterCells(l redrive.DeadLetter, now time.Time) []string {
	v := newDeadLetterFactsJSON(l, now)
	if l.Record.State != store.StateAbsent {
		v.State = termtext.WithCompletedSteps(triage.StateName(dedupe.State(v.State)), l.Record)
	} else if !l.RecordUnreadable {
		v.State = "-"
	}
	tenant, operation, key := termtext.KeyCells(l.Record.Key)
	if l.TenantGuessed {
		tenant, v.State = tenant+"?", v.State+"?"
	}
	if v.Operation == "" {
		operation = "?"
	}
	return []string{tenant, operation, key, termtext.Age(now, v.SentAt), reasonCell(l), v.State}
}

func reasonCell(l redrive.DeadLetter) string {
	if l.WasMovedBySQS() {
		return "moved by SQS"
	}
	return cmp.Or(l.Message.DeadLetterReason, "-")
}
