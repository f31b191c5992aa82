package dlqcmd

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A deadLetterAction is what redrive or discard does after its preview.
type deadLetterAction struct {
	verb, participle string               // the command's name and its past participle
	summary          string               // the label of the final count
	deadLetters      []redrive.DeadLetter // the part of the batch that the preview did not skip

	apply redrive.Action
}

// confirmAndApply applies the action if the operator confirms it. A skipped dead letter is an error, unless the
// operator asked only for a preview.
func (a *app) confirmAndApply(
	ctx context.Context, r *deadLetterFlags, batch *redrive.Batch, action deadLetterAction,
) error {
	if len(action.deadLetters) > 0 {
		ok, err := a.Confirm(ctx, r.confirm, fmt.Sprintf("%d to %s.", len(action.deadLetters), action.verb))
		if ok {
			err = a.applyToDeadLetters(ctx, r, batch, action)
		} else if err == nil {
			a.PrintRerunCommand("Nothing was changed. To "+action.verb+" them", a.ConfirmFlagName())
		}
		if err != nil {
			return err
		}
	}
	if r.confirm.PreviewOnly() {
		if len(action.deadLetters) == 0 && len(batch.DeadLetters) > 0 {
			fmt.Fprintln(a.Stderr, "\nNothing was changed.")
		}
		return nil
	}
	return action.incompleteError(len(batch.DeadLetters) - len(action.deadLetters))
}

func (a *app) applyToDeadLetters(
	ctx context.Context, r *deadLetterFlags, batch *redrive.Batch, action deadLetterAction,
) error {
	if err := a.DB.EnableAuditedWrites(ctx); err != nil {
		return err
	}
	var mu sync.Mutex // guards done, the progress meter and stderr
	done := 0
	defer func() { fmt.Fprintf(a.Stderr, "%s: %d\n", action.summary, done) }()
	advance, finish := a.DB.Client.Progress("dead letters handled", int64(len(action.deadLetters)))
	err := batch.Apply(ctx, action.apply, action.deadLetters, r.rate, func(l redrive.DeadLetter, err error) error {
		mu.Lock()
		defer mu.Unlock()
		advance(1)
		if err == nil {
			done++
			return nil
		}
		warning := action.explainSkip(l, err)
		if warning == nil {
			return err
		}
		a.Warn(warning)
		return nil
	})
	finish()
	if err != nil {
		return withOverloadAdvice(err, action.rerunAdvice()+" with a lower --rate: "+
			"on DynamoDB, a third of the read or write units, whichever are fewer")
	}
	if done > 0 && batch.FIFO {
		fmt.Fprintln(a.Stderr, "the FIFO groups may have more dead letters:", action.rerunAdvice())
	}
	return action.incompleteError(len(action.deadLetters) - done)
}

// explainSkip returns a warning if err concerns only this dead letter, and nil if it must stop the command.
func (action deadLetterAction) explainSkip(l redrive.DeadLetter, err error) error {
	switch id := termtext.Sanitize(l.Message.ID); {
	case errors.Is(err, queue.ErrNotHeld): // The message returned to the dead-letter queue before its turn.
		return fmt.Errorf("message %s was not %s because this command no longer holds it: %s",
			id, action.participle, action.rerunAdvice())
	case errors.Is(err, store.ErrConflict):
		return fmt.Errorf("message %s was not %s, because its record has changed: %s",
			id, action.participle, action.rerunAdvice())
	case redrive.IsPerMessageError(err):
		return fmt.Errorf("message %s stays in the dead-letter queue: %s", id, termtext.Sanitize(err.Error()))
	}
	return nil
}

func (action deadLetterAction) rerunAdvice() string { return "run " + action.verb + " again" }

func (action deadLetterAction) incompleteError(remaining int) error {
	if remaining > 0 {
		return exit.Rejectedf("dead letters not %s, for the reasons above: %d", action.participle, remaining)
	}
	return nil
}

// withOverloadAdvice adds the remedy to an error that a command's concurrent calls may have caused. ifThrottled is the
// remedy if AWS throttled them.
func withOverloadAdvice(err error, ifThrottled string) error {
	const tooManyConnections = "53300" // https://www.postgresql.org/docs/current/errcodes-appendix.html
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && pgErr.Code == tooManyConnections {
		return fmt.Errorf("%w\nTo use only one connection, add pool_max_conns=1 to the PostgreSQL URL", err)
	}
	// A throttled call can also time out while it waits for its next retry.
	if retry.IsErrorThrottles(retry.DefaultThrottles).IsErrorThrottle(err).Bool() ||
		errors.Is(err, context.DeadlineExceeded) {
		return fmt.Errorf("%w\nIf requests are being throttled, %s", err, ifThrottled)
	}
	return err
}
