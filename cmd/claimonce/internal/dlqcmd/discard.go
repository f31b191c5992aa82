package dlqcmd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/cmdflag"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/internal/redrive"
)

// The discard command is the only one that destroys a message. Package redrive decides which dead letters it may
// delete; this file checks the selection, shows the plan and saves the copies.

type discardFlags struct {
	deadLetterFlags

	force    bool
	savePath string
	saveMu   sync.Mutex // keeps a copy from being appended to half of another
	onSQS    bool
}

func (a *app) newDiscardCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "discard [KEY...]", Short: "Delete dead letters that are no longer needed",
		Long: `discard checks each dead letter against its record and previews the result. With --apply or --yes, it
deletes those whose work has ended: completed, declined, failed or terminated. It never changes a
record. Select dead letters with keys, --only, --last-error or --message-id; if you combine these, a
dead letter must match them all. See claimonce redrive --help for the other flags.

A dead letter needs --force, and is marked with !, if it may be the only copy of a request. That applies
to a Job under AtLeastOnce that has stopped retrying, and to a dead letter without a record of its own,
for example because it is invalid, reuses a key or was moved by SQS. First check that the request has
run under another message, or that nobody needs it. A duplicate can still run a discarded job.

Even with --force, discard skips a dead letter that came from another queue or topic, or whose record
shows any other work that is unfinished or in doubt. Resolve or terminate that operation first.
With --tenant, it also skips a dead letter that doesn't show its tenant, because it may be another's.
discard can check only the record under the key and tenant that a dead letter shows. It cannot see a
payment that a job made in a nested dedupe.Do, or one whose key the worker could not read this time.

SQS cannot restore a message, so there --force also needs --save. The file gets one line of JSON per dead
letter, including its body. To send one again, follow docs/dead-letters.md#discard. On Kafka, discard only
marks a dead letter as handled for the redrive group. It stays in the topic, and is listed again if that
group's offsets expire, so discard skips one that a redrive would run. Terminate its operation first.
A Kafka record's saved key, value and header values are in base64.

` + limitHelp,
		Example: `  claimonce discard -o refund --queue refunds order-17 --reason 'paid by hand' --apply
  claimonce discard -o refund --queue refunds --only operation_failed
  claimonce discard -o mail --queue jobs --only attempts_exhausted,permanent --force --save discarded.jsonl`,
	}
	d := &discardFlags{deadLetterFlags: deadLetterFlags{confirm: cli.AddConfirmFlags(cmd)}}
	w := a.addDeadLetterFlagsAndRun(cmd, &d.deadLetterFlags,
		func(ctx context.Context, batch *redrive.Batch) error { return a.discardBatch(ctx, d, batch) })
	f := cmd.Flags()
	a.DB.AddActorFlags(cmd, &d.actor, "`text` for the audit trail")
	f.BoolVar(&d.force, "force", false, "also discard dead letters that may be the only copy of a request")
	f.StringVar(&d.savePath, "save", "", "append each dead letter to this `file` before discarding it")
	cli.AddRenameFlags(cmd, w)
	d.addRateFlag(cmd)
	connect := cmd.PreRunE
	cmd.PreRunE = func(cmd *cobra.Command, keys []string) error {
		d.onSQS = w.Queue != ""
		err := connect(cmd, keys)
		return errors.Join(d.checkRequiredFlags(), cmdflag.RejectEmpty(cmd, "save"), err)
	}
	return cmd
}

// checkRequiredFlags reports all the missing flags that only discard requires.
func (d *discardFlags) checkRequiredFlags() error {
	var errs []error
	if !d.IsNarrowed() {
		errs = append(errs, exit.Usagef(
			"select the dead letters with keys, --only, --last-error or --message-id; dead-letters lists them",
		))
	}
	if d.force && d.lacksCopy() {
		errs = append(errs, exit.Usagef("--force can delete the only copy of a request: add --save FILE"))
	}
	return errors.Join(errs...)
}

// lacksCopy reports whether a discarded dead letter would be gone for good. A Kafka record stays in its topic.
func (d *discardFlags) lacksCopy() bool { return d.onSQS && d.savePath == "" }

func (a *app) discardBatch(ctx context.Context, d *discardFlags, batch *redrive.Batch) error {
	if err := a.printDiscardPreview(batch, d.force); err != nil {
		return err
	}
	a.explainSelection(d.Filter, batch)
	if missing := d.MissingKeysAndIDs(batch); len(missing) > 0 && !d.IsLimitReached(batch) {
		fmt.Fprintln(a.Stderr, "no dead letter was found for:", shellword.Quote(missing...))
	}
	if err := checkMatches(d.Filter, batch); err != nil {
		return err
	}
	isInvalid := func(l redrive.DeadLetter) bool { return l.Outcome == redrive.Invalid }
	if !d.onSQS && slices.ContainsFunc(batch.DeadLetters, isInvalid) {
		fmt.Fprintln(a.Stderr, "warning: Kafka forgets a discard after an idle week, "+
			"and a redrive with --invalid can then run the message; see docs/dead-letters.md#discard")
	}
	defer a.suggestForce(d, batch.DeadLetters)
	return a.confirmAndApply(ctx, &d.deadLetterFlags, batch, deadLetterAction{
		verb: "discard", participle: "discarded", summary: "discarded",
		deadLetters: slices.DeleteFunc(slices.Clone(batch.DeadLetters), func(l redrive.DeadLetter) bool {
			return !l.PlanDiscard().Allows(d.force)
		}),
		apply: batch.DiscardAction(d.actor, d.force, func(l redrive.DeadLetter) error {
			if d.savePath == "" {
				return nil
			}
			if err := d.saveDeadLetter(l); err != nil {
				return fmt.Errorf("stopped because a dead letter could not be saved: %w", err)
			}
			return nil
		}),
	})
}

// checkMatches returns an error if the selection matches nothing, or if a key does not identify one tenant's request.
func checkMatches(filter redrive.Filter, batch *redrive.Batch) error {
	// If some dead letters could not be read, reportUnread explains that instead.
	if len(batch.DeadLetters) == 0 && batch.Unread == 0 && batch.Unidentified == 0 {
		return exit.WithCode(exit.NotFound, errors.New("the selection matches no dead letter; dead-letters lists them"))
	}
	tenants := map[string]string{}
	for _, l := range batch.DeadLetters {
		key := l.Record.Key
		if other, ok := tenants[key.ID]; ok && other != key.Tenant && slices.Contains(filter.Keys, key.ID) {
			return exit.Usagef("the key %q matches dead letters of several tenants, so nothing was discarded: "+
				"add --tenant or --message-id", key.ID)
		}
		tenants[key.ID] = key.Tenant
	}
	return nil
}

// suggestForce prints the command that also discards the dead letters that were skipped only for lack of --force.
func (a *app) suggestForce(d *discardFlags, deadLetters []redrive.DeadLetter) {
	needsForce := func(l redrive.DeadLetter) bool { return l.PlanDiscard().NeedsForce }
	if d.force || !slices.ContainsFunc(deadLetters, needsForce) {
		return
	}
	flags := []string{"--force"}
	if d.lacksCopy() {
		flags = append(flags, "--save", "discarded.jsonl")
	}
	a.PrintRerunCommand("A dead letter that needs --force may be the only copy of a request. Check that each has run "+
		"under another\nmessage or is no longer needed, and then run", append(flags, a.ConfirmFlagName())...)
}

// discardJSON is the --json form of a dead letter in the preview of a discard.
type discardJSON struct {
	deadLetterFactsJSON

	WillDiscard bool   `json:"will_discard"`
	NeedsForce  bool   `json:"needs_force,omitempty"`
	Explanation string `json:"explanation"`
}

func (a *app) printDiscardPreview(batch *redrive.Batch, force bool) error {
	now := a.DB.Now()
	switch {
	case a.JSON:
		return cli.PrintJSONLines(a.Terminal, batch.DeadLetters, func(l redrive.DeadLetter) discardJSON {
			plan := l.PlanDiscard()
			return discardJSON{newDeadLetterFactsJSON(l, now), plan.Allows(force), plan.NeedsForce, plan.Explanation}
		})
	case len(batch.DeadLetters) == 0:
		fmt.Fprintln(a.Stdout, describeEmptyBatch(batch))
		return nil
	}
	skipped, forced := 0, 0
	termtext.PrintColumns(a.Stdout, func(line func(...string)) {
		line("PLAN", "TENANT", "OPERATION", "KEY", "AGE", "REASON", "STATE", "MESSAGE ID", "WHY")
		for _, l := range batch.DeadLetters {
			label, plan := "discard", l.PlanDiscard()
			switch {
			case !plan.Allows(force):
				label = "skip"
				skipped++
			case plan.NeedsForce:
				label = "discard!"
				forced++
			}
			if plan.NeedsForce && !force {
				plan.Explanation = "needs --force: " + plan.Explanation
			}
			line(slices.Concat([]string{label}, deadLetterCells(l, now), []string{l.Message.ID, plan.Explanation})...)
		}
	})
	a.printTotals(batch.DeadLetters)
	fmt.Fprintf(a.Stdout, "\n%d to discard, %d to skip\n", len(batch.DeadLetters)-skipped, skipped)
	if forced > 0 {
		fmt.Fprintf(a.Stdout, "%d marked with ! may be the only copy of a request\n", forced)
	}
	return nil
}

// saveDeadLetter appends a copy of the dead letter to a file, and returns once the copy is on disk.
func (d *discardFlags) saveDeadLetter(l redrive.DeadLetter) (err error) {
	line, err := l.SavedCopy()
	if err != nil {
		return err
	}
	d.saveMu.Lock()
	defer d.saveMu.Unlock()
	file, err := os.OpenFile(d.savePath, os.O_RDWR|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	// A crash or a full disk can leave half a line, which would make this copy unreadable too.
	if !endsWithWholeLine(file) {
		line = slices.Insert(line, 0, '\n')
	}
	if _, err := file.Write(append(line, '\n')); err != nil {
		return err
	}
	return file.Sync()
}

// endsWithWholeLine reports whether the file is known to be empty or to end with a newline.
func endsWithWholeLine(file *os.File) bool {
	info, err := file.Stat()
	if err != nil || info.Size() == 0 {
		return err == nil
	}
	var last [1]byte
	_, err = file.ReadAt(last[:], info.Size()-1)
	return err == nil && last[0] == '\n'
}
