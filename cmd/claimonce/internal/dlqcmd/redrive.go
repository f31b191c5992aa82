package dlqcmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// The redrive command reads the record for each dead letter so that it can skip messages that would only be
// dead-lettered again. Package redrive decides which to skip; this file shows that plan and advises on the rest.
//
// An exhausted operation has stopped retrying and may have had a side effect, but its state is not final, so a redrive
// runs it again. Two states are final until an operator allows a retry: failed (the operation provably had no side
// effect) and terminated (it was stopped, usually by an operator, and may have had one). Records expire after a
// retention period, which the help text calls the window.

type redriveFlags struct {
	deadLetterFlags

	options redrive.Options
}

func (a *app) newRedriveCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "redrive [KEY...]", Short: "Move dead letters back to their queue or topic",
		Long: `redrive checks each dead letter against its record and previews what a redrive would do. With --apply
or --yes, it redrives those that can succeed, keeping their original attributes and timestamp. A dead
letter is marked with ! if it could take effect twice, either because its recovery strategy would repeat
an attempt that may have had an effect or because no record was found. Marked dead letters are redriven
too, so check for an earlier effect first.

redrive skips two kinds of dead letter unless you name their keys or pass their ids to --message-id.
If a dead letter's record is gone, first ask the provider whether it took effect. If it doesn't show
which SQS queue it came from, for example because SNS or another program wrote it, first check that it
is meant for this worker.

If the queue carries several operations, repeat --operation for each one that you want to include.

A dead letter written by a worker identifies its record. If SQS moved the message instead, its
Operation-Name attribute must identify the operation. Use --type if a route's message type differs from
its operation name. Use --default-operation for dead letters without that attribute, unless the worker
has a RoutingKey. redrive then looks up the record by the Idempotency-Key and Tenant attributes (or
--tenant) and by the message id, and tells you if it finds none. With --tenant, the worker dead-letters
such a message again, without running it, if it turns out to be another tenant's.

redrive never guesses an operation. If a dead letter could belong to any operation, its operation is
shown as ? and it is redriven without a record check. The same applies to dead letters with the reason
operation_unknown if you add --invalid. The worker still checks each message against its record.

redrive skips a dead letter whose outcome is unknown; resolve it first. It also skips one that the
worker cannot accept, for example because the key is missing. --invalid includes it, which helps only if
you have fixed the worker. Some fixes repeat work, so first read
docs/runbooks.md#bodies-or-keys-are-rejected. No flag is needed for a dead letter whose provider was
unavailable.

redrive never changes a record, so it skips the dead letters of failed and terminated operations. Such
an operation may since have been requested again, or been paid or reversed by hand. Run inspect to see
when a retry is safe. A Job that uses AtLeastOnce needs only the redrive.

--invalid also redrives a dead letter whose queue was renamed before its outcome was looked up. The
worker that receives it calls its own lookup function, which must query the same provider. The preview
shows the old reconcile group and the new queue so that you can compare them.

A dead letter's age matters only if it has no record, in which case it is invalid once it is older than
the window.

Pass keys to redrive only those operations. You can interrupt redrive and run it again at any time. On a
FIFO queue, it sees at most ten messages per group at a time. On SQS, dead letters that share no group
or key are sent concurrently, up to --rate. On Kafka, they are sent in batches that keep their order.

--last-error selects by cause. It keeps the dead letters whose last error, as the preview shows it,
contains the text, including its case. Only an exhausted operation has a last error. A dead letter that
is invalid, reuses a key, is older than its record or was moved by SQS never matches, because the error
may be another request's. The same is true if every run of its handler returned dedupe.Unavailable. The
command reports how many dead letters it did not select for these reasons.

` + limitHelp + `

Dead letters held by a console or another command are invisible to redrive. It therefore compares the
number that it read with the queue's message count, and exits with 3 if it missed any.

On SQS, pass --queue; the dead-letter queue is taken from its redrive policy. A dead letter that came
from a queue with another name or in another account is skipped, even with --invalid. If --queue
replaced that queue and uses the same provider, add --renamed-queue. There, write ACCOUNT/NAME for a
queue that is not in the dead-letter queue's account.

On Kafka, pass --brokers, --topic and --dead-letters. Each dead letter returns to the topic that it came
from, and is skipped unless --topic includes that topic. Include only topics that a worker still reads.
Use --renamed-topic to send a dead letter to a replacement topic that uses the same provider, or to a
private topic that only your worker reads. Messages that another program wrote to the dead-letter topic
are skipped unless you add --invalid.

Every consumer group of a topic receives a redriven record. If several groups have offsets on it, redrive
skips the dead letter. Send it to a private topic instead, or confirm with --safe-group that each group
skips duplicates. It also skips the dead letter if a broker fails to list the groups, or if no group has
offsets on the target of --renamed-topic. redrive sees no share groups, and only the groups that your
Kafka user may describe.`,
		Example: `  claimonce redrive --operation refund --queue refunds
  claimonce redrive -o refund -o mail --type order.refund=refund --queue jobs
  claimonce redrive -o refund --queue refunds --only attempts_exhausted --yes
  claimonce redrive -o mail --queue jobs --last-error 'status 503' --limit 20000 --apply
  claimonce redrive -o refund --queue refunds order-17 --apply
  claimonce redrive -o refund --brokers localhost:9092 --topic refunds --dead-letters refunds.dead order-17`,
	}
	r := &redriveFlags{deadLetterFlags: deadLetterFlags{confirm: cli.AddConfirmFlags(cmd)}}
	w := a.addDeadLetterFlagsAndRun(cmd, &r.deadLetterFlags,
		func(ctx context.Context, batch *redrive.Batch) error { return a.redriveBatch(ctx, r, batch) })
	f := cmd.Flags()
	a.DB.AddActorFlags(cmd, &r.actor, "`text` for the audit trail")
	f.BoolVar(&r.options.IncludeInvalid, "invalid", false, "also redrive messages that the worker could not accept")
	f.StringArrayVar(&r.options.SafeGroups, "safe-group", nil,
		"confirm that this Kafka consumer `group` skips duplicates; repeatable")
	cli.AddRenameFlags(cmd, w)
	r.addRateFlag(cmd)
	return cmd
}

// newDeadLettersCmd builds the dead-letters command, which is the redrive preview without the flags that make changes.
func (a *app) newDeadLettersCmd() *cobra.Command {
	const name = "dead-letters"
	cmd := &cobra.Command{
		Use: name + " [KEY...]", Short: "List dead letters, such as failed jobs, and why they failed",
		Long: `dead-letters lists the dead letters of a queue or topic and shows what a redrive would do with each,
without moving them. See claimonce redrive --help for an explanation of the flags and the plan.
Without --operation, it lists each dead letter under the operation that it names, or under ? if it names
none. A long list ends with totals for the most common reasons and errors.

A message's body can hold personal data, so it is shown only with --body, for one dead letter that you
select by its key or --message-id. The worker's error, such as why it could not parse the body, is shown
with it. Both are escaped like Go strings. With --json, the body is in base64.

` + limitHelp,
		Example: `  claimonce dead-letters --queue invoices
  claimonce dead-letters -o refund --queue refunds order-17 --body
  claimonce dead-letters -o refund --brokers localhost:9092 --topic refunds --dead-letters refunds.dead`,
	}
	r := &redriveFlags{deadLetterFlags: deadLetterFlags{confirm: &cli.ConfirmFlags{}}}
	withBody := cmd.Flags().Bool("body", false, "show one dead letter's body and error, which may hold personal data")
	list := func(ctx context.Context, batch *redrive.Batch) error {
		if *withBody {
			return a.printDeadLetterBody(r.Filter, batch)
		}
		// The preview suggests rerunning the command line with flags such as --apply. Only redrive accepts those flags,
		// so replace "dead-letters" with "redrive" in the suggestion.
		a.Args = slices.Clone(a.Args)
		a.Args[slices.Index(a.Args, name)] = "redrive"
		if r.AnyOperation {
			return a.listEveryOperation(r, batch)
		}
		return a.redriveBatch(ctx, r, batch)
	}
	a.addDeadLetterFlagsAndRun(cmd, &r.deadLetterFlags, list).OperationOptional = true
	cmd.Args = func(_ *cobra.Command, keys []string) error {
		if *withBody && len(keys)+len(r.MessageIDs) != 1 {
			return exit.Usagef("--body needs one key or one --message-id; dead-letters --json lists the ids")
		}
		return nil
	}
	return cmd
}

func (a *app) printRedrivePlan(r *redriveFlags, batch *redrive.Batch) error {
	r.options.Named = len(r.Keys)+len(r.MessageIDs) > 0
	if err := a.printDeadLetters(batch, r.options, a.DB.Now()); err != nil {
		return err
	}
	a.explainSelection(r.Filter, batch)
	return nil
}

// listEveryOperation prints dead letters that were selected without --operation. It suggests only a preview, so that
// an operator who is looking for a job does not redrive another route's payments with it.
func (a *app) listEveryOperation(r *redriveFlags, batch *redrive.Batch) error {
	if err := a.printRedrivePlan(r, batch); err != nil || len(batch.DeadLetters) == 0 {
		return err
	}
	a.suggestBody(batch.DeadLetters)
	operation := batch.DeadLetters[0].Record.Key.Operation
	isOther := func(l redrive.DeadLetter) bool { return l.Record.Key.Operation != operation }
	if operation == "" || slices.ContainsFunc(batch.DeadLetters, isOther) {
		operation = "OPERATION"
	}
	a.PrintRerunCommand("Nothing was changed. To preview the redrive of one operation", "-o", operation)
	return nil
}

func (a *app) redriveBatch(ctx context.Context, r *redriveFlags, batch *redrive.Batch) error {
	if err := a.printRedrivePlan(r, batch); err != nil {
		return err
	}
	defer a.adviseOnRemainingDeadLetters(r, batch.DeadLetters)
	toRedrive := slices.DeleteFunc(slices.Clone(batch.DeadLetters), func(l redrive.DeadLetter) bool {
		return !l.ShouldRedrive(r.options)
	})
	a.warnOfSharedTopics(toRedrive)
	return a.confirmAndApply(ctx, &r.deadLetterFlags, batch, deadLetterAction{
		verb: "redrive", participle: "redriven", summary: "redriven to " + batch.Destination, deadLetters: toRedrive,
		apply: batch.RedriveAction(r.actor, r.options),
	})
}

// warnOfSharedTopics prints the shared-topic warning once per Kafka topic. It writes to stderr so that the warning is
// also visible with --json.
func (a *app) warnOfSharedTopics(deadLetters []redrive.DeadLetter) {
	printed := map[string]bool{}
	for _, l := range deadLetters {
		if warning := l.SharedTopicWarning(); warning != "" && !printed[warning] {
			fmt.Fprintln(a.Stderr, "warning:", termtext.Sanitize(warning))
			printed[warning] = true
		}
	}
}

// adviseOnRemainingDeadLetters prints the next steps for the dead letters that are not redriven. It suggests no command
// for failed operations, because only the user's own database shows which of them are still needed.
func (a *app) adviseOnRemainingDeadLetters(r *redriveFlags, deadLetters []redrive.DeadLetter) {
	failed := func(l redrive.DeadLetter) bool {
		return l.Outcome == redrive.Blocked && l.Record.State == store.StateFailed
	}
	if slices.ContainsFunc(deadLetters, failed) {
		fmt.Fprintln(a.Stderr, "\nA redrive never runs a failed operation. "+
			"Check your own database to see which ones are still needed.\n"+
			"A retry repeats the original request, so to correct one, follow "+triage.NewKeyDocLink+".\n"+
			"To retry one key or a list of keys, see claimonce allow-retry --help.")
	}
	if !r.options.IncludeInvalid {
		a.adviseOnInvalidDeadLetters(deadLetters)
	}
	a.suggestBody(deadLetters)
	a.adviseOnSharedTopics(deadLetters, r.options)
	canDiscard := func(l redrive.DeadLetter) bool { return !l.PlanDiscard().Blocked }
	if r.confirm.PreviewOnly() && slices.ContainsFunc(deadLetters, canDiscard) {
		fmt.Fprintln(a.Stderr, "\nTo delete dead letters that nobody needs, run claimonce discard "+
			"with the same flags,\nand select them with keys, --only REASON,REASON or --last-error TEXT.")
	}
}

// adviseOnSharedTopics prints both ways to redrive dead letters that other consumer groups would also receive.
func (a *app) adviseOnSharedTopics(deadLetters []redrive.DeadLetter, opts redrive.Options) {
	var flags []string
	for _, l := range deadLetters {
		for _, group := range l.UnconfirmedGroups(opts) {
			flags = append(flags, "--safe-group", group)
			opts.SafeGroups = append(slices.Clip(opts.SafeGroups), group)
		}
	}
	if len(flags) > 0 {
		a.PrintRerunCommand("Another consumer group could repeat its work, so follow "+redrive.PrivateTopicDocLink+
			".\nOnly if each of these groups skips duplicates or will never run again, preview this instead", flags...)
	}
}

// adviseOnInvalidDeadLetters prints the command that previews a redrive of the messages that the worker rejected.
// Although --invalid also covers messages that are waiting for a lookup or were written by another program, those don't
// trigger this advice, because their rows in the preview already explain what to do.
func (a *app) adviseOnInvalidDeadLetters(deadLetters []redrive.DeadLetter) {
	reasons := map[string]bool{}
	for _, l := range deadLetters {
		failed := l.Record.State == store.StateFailed // The message may be a correction, which a redrive cannot run.
		if l.StaysAsRejected() && !failed && !l.StaysAsTooOld() {
			reasons[l.Message.DeadLetterReason] = true
		}
	}
	// A foreign retry may have run already, and --only cannot separate it from other malformed bodies.
	if len(reasons) == 0 || slices.ContainsFunc(deadLetters, redrive.DeadLetter.IsForeignRetry) {
		return
	}
	flags := []string{"--invalid"}
	if slices.ContainsFunc(deadLetters, redrive.DeadLetter.IsForeign) {
		flags = append(flags, "--only", strings.Join(slices.Sorted(maps.Keys(reasons)), ","))
	}
	a.PrintRerunCommand("A redrive cannot correct an invalid message. If the worker was at fault and you have "+
		"fixed it,\npreview the redrive (add keys to narrow the selection)", flags...)
}

// deadLetterJSON is the --json form of a dead letter in the preview of a redrive.
type deadLetterJSON struct {
	deadLetterFactsJSON

	WillRedrive bool   `json:"will_redrive"`
	Destination string `json:"destination,omitempty"` // target queue or topic; set only if WillRedrive
	Explanation string `json:"explanation"`
	LastError   string `json:"last_error,omitempty"` // set only if the operation is exhausted

	CanPayAgain  bool   `json:"can_pay_again,omitempty"`
	Precondition string `json:"precondition,omitempty"` // what to verify before redriving; set only if WillRedrive
}

func newDeadLetterJSON(l redrive.DeadLetter, now time.Time, opts redrive.Options) deadLetterJSON {
	v := deadLetterJSON{
		deadLetterFactsJSON: newDeadLetterFactsJSON(l, now), WillRedrive: l.ShouldRedrive(opts),
		Explanation: l.Explanation, CanPayAgain: l.ShouldRedrive(opts) && l.NeedsWarning(), LastError: l.LastError(),
	}
	if v.WillRedrive {
		v.Destination = l.Destination
		v.Precondition = l.Precondition
	}
	switch {
	case l.StaysForLookup() && v.Precondition != "":
		// The outcome is unknown, and the workers in ReconcileGroup (by default, those on the original queue) were
		// supposed to look it up. After a redrive, the destination's worker does the lookup instead. That worker must
		// query the same provider, or it could pay twice.
		v.Explanation = "the message is waiting for reconcile group “" + l.Record.Recovery.ReconcileGroup +
			"” to look up its outcome; " +
			triage.ConsequenceLookup + l.TrailingWarnings()
	case l.IsForeign(): // Keep the warning that another program wrote this dead letter.
	case l.StaysForWorkerFix() && v.WillRedrive:
		v.Explanation = "the message is rejected again unless the worker has been fixed" + l.TrailingWarnings()
	}
	if len(l.UnconfirmedGroups(opts)) > 0 {
		v.Explanation += "; but " + l.DescribeSharing()
	}
	switch {
	case l.StaysAsTooOld() && !opts.IncludeInvalid: // Naming it would not help.
		v.Explanation += "; to resend it, follow docs/dead-letters.md#resend-a-message-that-is-too-old"
	case l.MustBeNamed && !opts.Named:
		v.Explanation += "; to redrive it, name its key or pass --message-id " + l.Message.ID
	}
	return v
}

// printDeadLetters prints what a redrive would do with each dead letter.
func (a *app) printDeadLetters(batch *redrive.Batch, opts redrive.Options, now time.Time) error {
	deadLetters := batch.DeadLetters
	if a.JSON {
		return cli.PrintJSONLines(a.Terminal, deadLetters, func(l redrive.DeadLetter) deadLetterJSON {
			return newDeadLetterJSON(l, now, opts)
		})
	}
	if len(deadLetters) == 0 {
		fmt.Fprintln(a.Stdout, describeEmptyBatch(batch))
		return nil
	}
	toRedrive, risky, moved := 0, 0, 0
	termtext.PrintColumns(a.Stdout, func(line func(...string)) {
		line("PLAN", "TENANT", "OPERATION", "KEY", "AGE", "REASON", "STATE", "WHAT HAPPENS")
		for _, l := range deadLetters {
			plan, v := "skip", newDeadLetterJSON(l, now, opts)
			if v.WillRedrive {
				plan = "redrive"
				toRedrive++
			}
			if v.CanPayAgain {
				plan = "redrive!"
				risky++
			}
			if v.LastError != "" {
				v.Explanation += "; last error: " + v.LastError
			}
			if v.MovedBySQS {
				moved++
			}
			line(slices.Concat([]string{plan}, deadLetterCells(l, now), []string{v.Explanation})...)
		}
	})
	a.printTotals(deadLetters)
	fmt.Fprintf(a.Stdout, "\n%d to redrive, %d to skip\n", toRedrive, len(deadLetters)-toRedrive)
	if counts := countByDestination(deadLetters, opts); len(counts) > 1 {
		for _, dest := range slices.Sorted(maps.Keys(counts)) {
			fmt.Fprintf(a.Stdout, "%d to %s\n", counts[dest], dest)
		}
	}
	if moved > 0 {
		fmt.Fprintf(a.Stdout, "%d moved by SQS: %s\n", moved, redrive.MovedBySQSAdvice)
	}
	if risky > 0 {
		fmt.Fprintf(a.Stdout, "%d marked with ! can take effect twice: first check for an earlier effect\n", risky)
	}
	a.printRedrivePreconditions(deadLetters, opts)
	return nil
}

func countByDestination(deadLetters []redrive.DeadLetter, opts redrive.Options) map[string]int {
	counts := map[string]int{}
	for _, l := range deadLetters {
		if l.ShouldRedrive(opts) {
			counts[l.Destination]++
		}
	}
	return counts
}

// printRedrivePreconditions prints each distinct precondition once. It is called at the end of the preview so that the
// operator reads the preconditions right before the confirmation prompt.
func (a *app) printRedrivePreconditions(deadLetters []redrive.DeadLetter, opts redrive.Options) {
	printed := map[string]bool{}
	for _, l := range deadLetters {
		if l.ShouldRedrive(opts) && l.Precondition != "" && !printed[l.Precondition] {
			fmt.Fprintf(a.Stdout, "\n%s\n", termtext.Sanitize(l.Precondition))
			printed[l.Precondition] = true
		}
	}
}
