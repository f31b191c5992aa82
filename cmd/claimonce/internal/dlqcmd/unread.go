package dlqcmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cmdflag"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/queueflags"
	"github.com/claimonce/claimonce/internal/redrive"
	"github.com/claimonce/claimonce/internal/std/backoff"
)

// This file reports dead letters that are included in the queue's message count but that a command could not read.

const (
	// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_GetQueueAttributes.html
	sqsCountLag     = time.Minute
	recountInterval = 2 * time.Second
)

// awaitSQSCount waits for the approximate SQS message count to catch up if dead letters appear to have been missed. The
// count may still include messages that the previous redrive removed.
func (a *app) awaitSQSCount(ctx context.Context, filter redrive.Filter, batch *redrive.Batch) {
	if !hasMissedDeadLetters(filter, batch) {
		return
	}
	fmt.Fprintf(a.Stderr,
		"SQS reports %d more dead letters than were received; waiting up to a minute for its count to catch up\n",
		batch.Unread)
	deadline := time.Now().Add(sqsCountLag)
	for batch.Unread > 0 && time.Now().Before(deadline) && backoff.Sleep(ctx, recountInterval) {
		batch.Recount(ctx)
	}
}

// hasMissedDeadLetters reports whether there are unread dead letters that the command should have received.
func hasMissedDeadLetters(filter redrive.Filter, batch *redrive.Batch) bool {
	switch {
	case batch.Unread == 0, filter.IsLimitReached(batch):
		return false
	case len(filter.Keys) > 0:
		return filter.IsKeyMissing(batch)
	case batch.FIFO: // Messages held by this batch block the rest of their FIFO groups, so unread ones are expected.
		return len(batch.DeadLetters) == 0
	}
	return true
}

// reportUnread returns an error if the command missed dead letters that it should have read. If the unread ones are
// expected, it only prints the counts.
func (a *app) reportUnread(filter redrive.Filter, batch *redrive.Batch, consoleCommand string) error {
	if batch.CountErr != nil {
		err := fmt.Errorf("the dead letters could not be counted, so some may have been missed: %w", batch.CountErr)
		switch {
		case batch.Received() == 0:
			return err
		case len(filter.Keys)+len(filter.MessageIDs) == 0 || len(filter.MissingKeysAndIDs(batch)) > 0:
			return exit.WithCode(exit.Rejected, err)
		}
		a.Warn(err) // Everything that the operator named was found.
	}
	summary := fmt.Sprintf("read %d of about %d", batch.Received(), batch.Received()+batch.Unread)
	if hasMissedDeadLetters(filter, batch) {
		return exit.Rejectedf("some dead letters were not read (%s): %s", summary, adviceForUnread(batch))
	}
	if missing := filter.MissingKeysAndIDs(batch); len(missing) > 0 && filter.IsLimitReached(batch) {
		return exit.Rejectedf("stopped before finding %d of the keys or ids (%s): raise --limit", len(missing), summary)
	}
	if batch.Unidentified > 0 && filter.IsKeyMissing(batch) {
		return exit.Rejectedf("a key was not found, but SQS moved dead letters that don't show their key or tenant "+
			"(%d); to find the right one, poll the Dead letters page of this console and read their bodies:\n  %s",
			batch.Unidentified, consoleCommand)
	}
	if batch.Unread > 0 {
		fmt.Fprintln(a.Stderr, summary, "dead letters")
	}
	return nil
}

func adviceForUnread(batch *redrive.Batch) string {
	const held = "a console or another command may be holding them; try again when that process has finished"
	const orDelayed = ", or after 15 minutes if the process was killed or the dead-letter queue has DelaySeconds"
	switch {
	case batch.HeldUntil.IsZero(): // Kafka has no visibility timeout.
		return held + "; see docs/dead-letters.md#many-dead-letters"
	case batch.FIFO && batch.Received() > 0:
		return "they may be blocked by other messages in their FIFO groups, or " + held + orDelayed
	}
	return held + orDelayed
}

func describeEmptyBatch(batch *redrive.Batch) string {
	if batch.Unread > 0 || batch.CountErr != nil || batch.Unidentified > 0 {
		return "nothing to show, but there may be dead letters that could not be read"
	}
	return "no dead letters found"
}

// consoleCommandLine returns the command that opens a console for cmd's SQS queue. It omits --tenant, because a
// tenant's console hides the body of a dead letter that SQS moved.
func (a *app) consoleCommandLine(cmd *cobra.Command, w *queueflags.WorkerSettings) string {
	args := []string{"--decide"}
	if len(w.Operations) == 0 {
		args = append(args, "-o", "OPERATION")
	}
	for _, name := range w.Operations {
		args = append(args, "-o", name)
	}
	for _, name := range slices.Sorted(maps.Keys(w.Types)) {
		args = append(args, "--type", name+"="+w.Types[name])
	}
	for _, rename := range w.RenamedQueues {
		args = append(args, "--renamed-queue", rename)
	}
	args = append(args, cmdflag.ChangedArgs(cmd, "default-operation", "queue", "dead-letters", "audit-file", "by")...)
	return a.CommandLine("console", args...)
}
