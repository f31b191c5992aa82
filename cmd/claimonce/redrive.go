package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/operator"
	"github.com/claimonce/claimonce/queue"
)

// A redrive brings dead letters back to where they came from.
type redrive struct {
	broker  broker
	rules   rules
	only    []string
	mended  bool
	failed  bool
	limit   int
	idle    time.Duration
	rate    float64
	consent *consent
	witness *witness
}

func (a *app) redrive() *cobra.Command {
	r := &redrive{}
	cmd := &cobra.Command{
		Use:   "redrive [KEY...]",
		Short: "Bring dead letters back to their queue, where that is safe",
		Long: `redrive checks each dead letter against its record and shows what would happen if it were sent back.
With --apply or --yes it sends back those that are worth it, with their original attributes and
time. Each operation still runs only once.

A dead letter stays if its outcome is unknown (resolve it first), if it is older than the window, or
if it would be refused again. redrive shows the reason.

Give keys to redrive only those operations. You can interrupt redrive and run it again at any time.
On a FIFO queue it sees at most ten messages of a group at a time.

On SQS, give --queue; its redrive policy names the dead-letter queue. On Kafka, give --brokers,
--topic and --dead-letters.`,
		Example: `  claimonce redrive --operation refund --queue refunds
  claimonce redrive -o refund --queue refunds --only attempts_exhausted --yes
  claimonce redrive -o refund --queue refunds --failed --reason 'the account was opened' order-17 --apply
  claimonce redrive -o refund --brokers localhost:9092 --topic refunds --dead-letters refunds.dead --yes`,
	}
	r.consent, r.witness = &consent{}, a.witnessFlags(cmd)
	a.applyFlags(cmd, r.consent)
	cmd.Flags().Lookup("reason").Usage = "`why`, for the audit trail and the record; required with --failed"
	r.broker.flags(cmd)
	r.rules.flags(a, cmd)
	f := cmd.Flags()
	f.StringSliceVar(&r.only, "only", nil, "only these `reasons`, as in attempts_exhausted,outcome_pending")
	_ = cmd.RegisterFlagCompletionFunc("only",
		cobra.FixedCompletions(deadletter.Reasons(), cobra.ShellCompDirectiveNoFileComp))
	f.BoolVar(&r.failed, "failed", false, "also release and send back failed operations; needs --reason")
	f.BoolVar(&r.mended, "mended", false, "also send back unreadable messages, because the consumer is fixed")
	f.IntVar(&r.limit, "limit", 1000, "look at no more than this many dead letters")
	f.DurationVar(&r.idle, "idle", 5*time.Second, "stop looking when no dead letter has come for this long")
	numberVar(f, &r.rate, "rate", 0, "send back at most this many a `second`; 0 means no limit")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := r.check(); err != nil {
			return err
		}
		return a.bringBack(cmd.Context(), r, args)
	}
	return cmd
}

func (r *redrive) check() error {
	switch {
	case r.rules.scope.operation == "":
		return usage("name the operation with --operation, as the consumer has it: its records say what came of it")
	case r.failed && strings.TrimSpace(r.witness.reason) == "":
		return usage("--failed releases records: say why with --reason")
	case r.limit < 1 || r.limit > 100_000:
		return usage("--limit is %d; it must be from 1 to 100,000", r.limit)
	case r.idle < time.Second:
		return usage("--idle must be a second at least")
	}
	for _, reason := range r.only {
		if !slices.Contains(deadletter.Reasons(), reason) {
			return usage("--only is %q; dead letters have the reasons %s", reason,
				strings.Join(deadletter.Reasons(), ", "))
		}
	}
	return r.broker.check()
}

// A letter is a dead letter with what would come of it.
type letter struct {
	message *queue.Message
	ahead   operator.Redrive
	goes    bool
	why     string
}

func (a *app) bringBack(ctx context.Context, r *redrive, keys []string) (err error) {
	ends, err := r.broker.open(ctx, a)
	if err != nil {
		return err
	}
	defer func() { // hands back what stays
		closing, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
		defer cancel()
		err = errors.Join(err, ends.close(closing))
	}()
	store, err := a.store(ctx)
	if err != nil {
		return err
	}
	look, err := r.rules.consumer(ends.home, store)
	if err != nil {
		return err
	}
	letters, err := a.look(ctx, r, ends, look, keys)
	if err != nil {
		return err
	}
	// Sorting by time restores each group's order. A FIFO queue is in order already, and its times cannot be compared,
	// because SQS resets them when it moves a message.
	if !isFIFO(r.broker.queue) {
		slices.SortStableFunc(letters, func(x, y letter) int { return x.message.SentAt.Compare(y.message.SentAt) })
	}
	goes, stays := a.tell(letters, look.Ledger().Now())
	if goes == 0 && !r.consent.apply && !r.consent.yes {
		return nil
	}
	if goes == 0 {
		return a.left(stays)
	}
	ok, err := r.consent.given(ctx, a, fmt.Sprintf("%d to send back.", goes))
	if err != nil {
		return err
	}
	if !ok {
		fmt.Fprintf(a.err, "\nNothing was moved. To do it:\n  claimonce %s --apply\n", quoted(a.args))
		return nil
	}
	if err := a.move(ctx, r, ends, letters); err != nil {
		return err
	}
	return a.left(stays)
}

func (a *app) left(stays int) error {
	if stays > 0 {
		return refused("dead letters that stay where they are, for the reasons above: %d", stays)
	}
	return nil
}

// look receives until the queue is idle. The messages stay hidden from others until the command ends.
func (a *app) look(
	ctx context.Context, r *redrive, ends *ends, look *consumer.Consumer, keys []string,
) ([]letter, error) {
	var letters []letter
	seen := map[string]bool{}
	for last := time.Now().Add(ends.joins); len(letters) < r.limit && time.Since(last) < r.idle; {
		waiting, cancel := context.WithDeadline(ctx, last.Add(r.idle))
		got, err := ends.dead.Receive(waiting, min(10, r.limit-len(letters)))
		quiet := waiting.Err() != nil
		cancel()
		switch {
		case ctx.Err() != nil:
			return nil, context.Cause(ctx)
		case err != nil && quiet:
			return letters, nil //nolint:nilerr // nothing came for a while: these are all
		case err != nil:
			return nil, err
		}
		for _, m := range got {
			if seen[m.ID] {
				continue
			}
			seen[m.ID], last = true, time.Now()
			l, err := r.judge(ctx, look, m)
			if err != nil {
				return nil, err
			}
			if r.wants(l, keys) {
				letters = append(letters, l)
			}
		}
	}
	return letters, nil
}

func (r *redrive) wants(l letter, keys []string) bool {
	key := l.ahead.Record.Key
	return (len(r.only) == 0 || slices.Contains(r.only, l.message.DeadFor)) &&
		(len(keys) == 0 || slices.Contains(keys, key.ID) || slices.Contains(keys, key.StoreID()))
}

func (r *redrive) judge(ctx context.Context, look *consumer.Consumer, m *queue.Message) (letter, error) {
	ahead, err := operator.PreviewRedrive(ctx, look, m)
	l := letter{message: m, ahead: ahead, why: ahead.Why}
	switch ahead.Fate {
	case operator.FateRuns, operator.FateAnswered:
		l.goes = true
	case operator.FateFailed:
		if l.goes = r.failed; l.goes {
			l.why = "it failed without an effect: its record is released, then it runs again with new downstream keys"
		} else {
			l.why = "it failed for good (" + ahead.Record.Reason + "); to run it after all add --failed"
		}
	case operator.FateRefused:
		if l.goes = r.mended; !l.goes {
			l.why += "; if its consumer was corrected meanwhile, add --mended"
		}
	case operator.FateStays:
	}
	return l, err
}

// move sends the dead letters back. It releases a failed record first, or the message would meet the failure again.
func (a *app) move(ctx context.Context, r *redrive, ends *ends, letters []letter) error {
	t, err := r.witness.open(ctx, a)
	if err != nil {
		return err
	}
	defer func() {
		if err := t.end(ctx, a); err != nil {
			fmt.Fprintln(a.err, "claimonce:", err)
		}
	}()
	ledger, err := a.ledger(ctx, t.Observe)
	if err != nil {
		return err
	}
	pace := newPace(r.rate)
	moved := 0
	defer func() { fmt.Fprintf(a.err, "sent back to %[2]s: %[1]d\n", moved, ends.name) }()
	for _, l := range letters {
		if !l.goes {
			continue
		}
		if err := pace.wait(ctx); err != nil {
			return err
		}
		if err := t.announce(ctx, a, l.ahead.Record); err != nil {
			return err
		}
		if l.ahead.Fate == operator.FateFailed {
			_, err := operator.Override(ctx, ledger, l.ahead.Record, dedupe.Override{
				Action: dedupe.ActionRelease, Operator: r.witness.by, Reason: r.witness.reason,
				Resend: r.witness.by + ", by redrive",
			})
			// After a conflict, the next delivery follows the changed record.
			if err != nil && !errors.Is(err, dedupe.ErrConflict) {
				return err
			}
		}
		err := ends.back(ctx, l.message, l.ahead.Keep)
		switch {
		case errors.Is(err, queue.ErrNotHeld): // The decision took too long. The message is not lost.
			fmt.Fprintf(a.err, "message %s was not sent back, since it was no longer held: run this again\n",
				harmless(l.message.ID))
		case err != nil:
			return err
		default:
			moved++
		}
	}
	if moved > 0 && isFIFO(ends.name) {
		fmt.Fprintln(a.err, "more may lie behind them in their groups: run this again")
	}
	return nil
}
