package dlqcmd

import (
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/queue/deadletter"
)

// This file implements dead-letters --body. A body is personal data and untrusted text, and the worker's error may
// quote it, so both are shown only for one dead letter that the operator has selected, and always escaped.

// deadLetterBodyJSON is the --json form of dead-letters --body.
type deadLetterBodyJSON struct {
	deadLetterFactsJSON

	Error string `json:"error,omitempty"`
	Body  []byte `json:"body"`
}

func (a *app) printDeadLetterBody(filter redrive.Filter, batch *redrive.Batch) error {
	switch n := len(batch.DeadLetters); {
	case n == 0:
		a.explainSelection(filter, batch)
		return exit.WithCode(exit.NotFound, errors.New("no dead letter matches the selection"))
	case n > 1:
		return exit.Usagef("%d dead letters match; select one with --message-id instead, as in %s", n,
			shellword.Quote("--message-id", batch.DeadLetters[0].Message.ID))
	}
	l := batch.DeadLetters[0]
	meta, _ := deadletter.Read(l.Message) // A malformed attribute does not affect the others.
	v := deadLetterBodyJSON{
		deadLetterFactsJSON: newDeadLetterFactsJSON(l, a.DB.Now()),
		Error:               string(l.RedactOwnerHash([]byte(meta.Detail))), Body: l.RedactOwnerHash(l.Message.Body),
	}
	if a.JSON {
		return a.PrintJSON(v)
	}
	termtext.PrintColumns(a.Stdout, func(line func(...string)) {
		line("message id", v.MessageID)
		line("reason", reasonCell(l))
		if v.Error != "" {
			line("error", strconv.Quote(v.Error))
		}
		line("body", strconv.Quote(string(v.Body)))
	})
	return nil
}

// suggestBody says how to see why the worker rejected a message. It gives the id, which the list does not show.
func (a *app) suggestBody(deadLetters []redrive.DeadLetter) {
	isRejected := func(l redrive.DeadLetter) bool { return l.StaysAsRejected() && !l.StaysAsTooOld() }
	if i := slices.IndexFunc(deadLetters, isRejected); i >= 0 {
		fmt.Fprintf(a.Stderr, "\nTo see the body and the error of the first rejected message, "+
			"run dead-letters with %s\n", shellword.Quote("--message-id", deadLetters[i].Message.ID, "--body"))
	}
}
