package redrive

import (
	"context"

	"github.com/claimonce/claimonce/internal/bulkcall"
	"github.com/claimonce/claimonce/internal/std/detachedctx"
)

// An Action is a redrive or a discard. It is split into stages so that the slow ones can overlap even if the
// dead letters have to be handled in order. A stage runs only if those before it have succeeded.
type Action struct {
	admit   func(DeadLetter) error                  // makes no request
	prepare func(context.Context, DeadLetter) error // writes the audit entry and rereads the record
	perform func(context.Context, DeadLetter) error // sends or removes the dead letter
	// performTogether is a shortcut for calling perform in order. done may be shorter than the list. The dead letters
	// that are not done have failed if there is an error, and are otherwise left to perform.
	performTogether func(context.Context, []DeadLetter) (done []bool, err error)
	auditFailure    func(context.Context, DeadLetter, error) // for a dead letter that was prepared but not performed
}

// A ReportFunc receives the result of an action on one dead letter. It returns an error to stop the rest, and may be
// called concurrently.
type ReportFunc func(l DeadLetter, result error) error

// Apply applies the action to the given dead letters, starting at most perSecond a second, or without a limit if that
// is 0. They are handled concurrently, except that those of one FIFO group or one idempotency key take effect in order,
// and so do all of them on Kafka.
//
// After report has returned an error, or once ctx is done, no dead letter is started. Those in progress get 10 s to
// finish, because a canceled call could send or delete a message without reporting it. Apply waits for them and returns
// the first error.
func (b *Batch) Apply(
	ctx context.Context, action Action, deadLetters []DeadLetter, perSecond float64, report ReportFunc,
) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	callCtx, cancel := detachedctx.WithGracePeriod(ctx, callTimeout)
	defer cancel()
	finish := func(l DeadLetter, result error) error {
		b.recordResult(l, result)
		err := report(l, result)
		if err != nil {
			stop(err)
		}
		return err
	}
	r := bulkcall.NewRunner(perSecond)
	r.AwaitTurn(ctx) // Skip the first turn, so that a series of short runs cannot exceed the rate.
	if !b.redriver.commitsOffsets() {
		for _, round := range splitIntoRounds(deadLetters) {
			r.Run(ctx, len(round), nil, func(i int) error { return finish(round[i], action.apply(callCtx, round[i])) })
		}
		return context.Cause(ctx)
	}
	for len(deadLetters) > 0 && ctx.Err() == nil {
		window := nextWindow(deadLetters, perSecond)
		prepared := r.Run(ctx, len(window),
			func(i int) error { return action.admit(window[i]) },
			func(i int) error { return action.prepare(callCtx, window[i]) })
		action.performWindow(callCtx, window[:len(prepared)], prepared, finish)
		deadLetters = deadLetters[len(prepared):]
	}
	return context.Cause(ctx)
}

// apply runs all stages for one dead letter.
func (action Action) apply(ctx context.Context, l DeadLetter) error {
	if err := action.admit(l); err != nil {
		return err
	}
	if err := action.prepare(ctx, l); err != nil {
		return err
	}
	if err := action.perform(ctx, l); err != nil {
		action.auditFailure(ctx, l, err)
		return err
	}
	return nil
}

// splitIntoRounds puts each dead letter in a later round than every earlier one with the same FIFO group or
// idempotency key, so that those of one round can be handled concurrently.
func splitIntoRounds(deadLetters []DeadLetter) (rounds [][]DeadLetter) {
	nextRound := map[string]int{}
	for _, l := range deadLetters {
		round, sequences := 0, []string{l.Message.Group, l.Record.Key.ID}
		for _, name := range sequences {
			round = max(round, nextRound[name])
		}
		for _, name := range sequences {
			if name != "" {
				nextRound[name] = round + 1
			}
		}
		if round == len(rounds) {
			rounds = append(rounds, nil)
		}
		rounds[round] = append(rounds[round], l)
	}
	return rounds
}
