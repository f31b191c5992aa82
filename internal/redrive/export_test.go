package redrive

import (
	"context"

	"github.com/claimonce/claimonce/internal/triage"
)

// NewAction returns an action that consists of the two given stages.
func NewAction(prepare, perform func(context.Context, DeadLetter) error) Action {
	action := new(Batch).DiscardAction(triage.Actor{}, false, nil)
	action.admit = func(DeadLetter) error { return nil }
	action.prepare, action.perform = prepare, perform
	return action
}

// NewEmptyBatch returns a batch that has no destination to send to.
func NewEmptyBatch() *Batch { return &Batch{redriver: new(Redriver)} }
