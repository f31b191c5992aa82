package redrive

import (
	"context"

	"github.com/claimonce/claimonce/internal/triage"
)

// NewDeadLetterAction returns an action that consists of the two given stages.
func NewDeadLetterAction(prepare, perform func(context.Context, DeadLetter) error) DeadLetterAction {
	action := new(DeadLetterBatch).DiscardAction(triage.Actor{}, false, nil)
	action.admit = func(DeadLetter) error { return nil }
	action.prepare, action.perform = prepare, perform
	return action
}

// NewEmptyBatch returns a batch that has no destination to send to.
func NewEmptyBatch() *DeadLetterBatch { return &DeadLetterBatch{redriver: new(Redriver)} }
