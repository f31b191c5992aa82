package recordcmd

import (
	"strings"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
)

// This file defines the help text and flags for resolve, allow-retry and terminate. An operator uses these commands to
// decide an operation's outcome manually, usually after checking with the provider. They are implemented in decide.go.
//
// A handler may consist of several steps (dedupe.Step). Each step has one side effect and its own downstream key, which
// is the idempotency key sent to the provider. A consumer.Call is a handler with a single step. A step that started but
// never stored its outcome is interrupted, and its outcome is unknown. A failed operation had no side effect, so the
// customer can safely submit a new request. A terminated operation was stopped deliberately and carries no such
// guarantee.

// resolveHelp warns against --result for consumers with a Codec, because such a consumer expects stored results to be
// encrypted (sealed), and the CLI has no access to the Codec.
const resolveHelp = `resolve records that an operation took effect. Use it when the provider shows the payment.
The operation is marked completed, even if it had failed or been terminated, and never runs again. This
cannot be undone: if it turns out not to have been paid, follow
docs/console.md#send-a-request-under-a-new-key.

If the handler calls dedupe.Step, use --step to name the step that took effect, even if it is the last
one. On the next delivery, the handler resumes after that step, using your --provider-id. --skip-steps
skips the rest of the handler, including its database writes and outbox messages: see docs/steps.md.

Duplicate requests get no result unless you pass --result, which can also correct the result of a
completed operation. Omit it if your consumer has a Codec, because the consumer rejects unsealed results.

For a key without a record, use import.

` + keysHelp

const jsonContentType = "application/json"

func (a *app) newResolveCmd() *cobra.Command {
	cmd := &cobra.Command{
		Short: "Record that an operation was paid or otherwise took effect", Long: resolveHelp,
		Example: `  claimonce resolve order-17 -o refund --provider-id re_91 --reason 'the provider lists it'
  claimonce resolve p-4 -o payout -t acme --step transfer --provider-id tr_9 --reason 'on the statement'`,
	}
	d := a.newDecideCmd(cmd, triage.ActionResolve)
	d.addKeysFlags()
	res := &dedupe.Result{}
	f := cmd.Flags()
	file := f.String("result", "", "`file` with the operation's result, or - for standard input")
	f.StringVar(&res.ContentType, "content-type", jsonContentType, "`type` of the result")
	f.IntVar(&res.Status, "status", 0, "status `code` of the result, if it has one")
	f.BoolVar(&d.decision.SkipSteps, "skip-steps", false,
		"complete the operation, skipping its remaining steps, database writes and messages")
	f.BoolVar(&d.decision.DropMessages, "drop-messages", false, "drop a completed operation's unsent messages")
	f.StringVar(&d.decision.Step, "step", "", "`name` of the interrupted step, if the handler calls dedupe.Step")
	f.StringVar(&d.decision.ProviderID, "provider-id", "", "the provider's `id` for the effect")
	f.BoolVar(&d.decision.NoProviderID, "no-provider-id", false, "with --step: give later steps an empty provider id")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		d.step = d.decision.Step
		d.decision.ProviderID = strings.TrimSpace(d.decision.ProviderID)
		if err := d.checkResolveFlags(); err != nil {
			return err
		}
		if *file == "" {
			return nil
		}
		d.decision.Result = res
		return a.readResult(*file, res)
	}
	return cmd
}

func (d *decideCmd) checkResolveFlags() error {
	switch dec, changed := d.decision, d.cmd.Flags().Changed; {
	case dec.ProviderID == cli.Placeholder: // A suggested command was pasted without filling it in.
		return exit.Usagef("fill in --provider-id with the id that the provider shows")
	case !changed("step"):
		return nil
	case dec.Step == "": // A script probably passed an unset variable.
		return exit.Usagef("--step is empty: name the interrupted step, which claimonce inspect shows")
	case d.isBulk():
		return exit.Usagef("--step needs a single KEY, because each step has its own --provider-id")
	case changed("result") || dec.SkipSteps || dec.DropMessages:
		return exit.Usagef("--step resumes the handler, so it cannot be combined with " +
			"--result, --skip-steps or --drop-messages")
	case (dec.ProviderID == "") != dec.NoProviderID:
		return exit.Usagef("pass either --provider-id or --no-provider-id, because later steps may use the id")
	}
	return nil
}

const allowRetryHelp = `allow-retry lets an operation run again.
First check with the provider that it did not take effect and that no request is still in flight.
Otherwise you may pay twice. To rerun a failed job, you need only redrive.

If the recovery strategy is Lookup or Void, allow-retry is refused until maxLatency has passed. inspect
shows when to check with the provider.

A failed or terminated operation may since have been requested again under a new key, or paid by hand.
Before you retry one, block new requests for it and check that it is still needed.
If a step has completed, also check that its work has not expired or been undone.

allow-retry does not send a message. The operation runs the next time its message arrives, whether from
the queue, a redrive or the producer. Completed steps and completed operations never run again.

Read the preview. It warns you if an earlier decline will become final instead of being retried, or if you
are confirming that a changed handler still calls the same steps. If an operator has already made a
decision on this operation, you must pass the --if-revision value that the preview prints.

` + keysHelp

func (a *app) newAllowRetryCmd() *cobra.Command {
	cmd := &cobra.Command{
		Short: "Allow a retry of an operation that did not take effect", Long: allowRetryHelp,
		Example: `  claimonce allow-retry order-17 -o refund -t acme --reason 'not in their list after an hour'
  claimonce allow-retry -o refund --keys owed.txt --state failed --as-of 2026-06-01T14:30:00Z --reason 'bad deploy'`,
	}
	d := a.newDecideCmd(cmd, triage.ActionAllowRetry)
	d.addKeysFlags()
	cmd.Flags().StringVar(&d.step, "step", "",
		"`name` of the step that you have checked (with --keys, for a handler with steps)")
	return cmd
}

const terminateHelp = `terminate cancels an operation. It does not undo any side effects, and it cannot
cancel an operation that ran to completion. No message, request or redrive runs a terminated operation,
unless an operator allows a retry or the record expires. Its messages are dead-lettered. The customer is
not told to order again.

If the operation may have taken effect, you must pass --verified to confirm that the provider shows no
effect beyond the completed steps and that no request is still in flight. If a retry or a duplicate can
still run the operation, stop its workers before you check: see docs/console.md#terminate-an-operation.

If the maxLatency of a Lookup or Void strategy has not passed yet, terminate only stops the operation. The
payment may still go through, so the operation needs attention and the exit code is 3. After maxLatency,
check with the provider again, and resolve the operation if it was paid. Otherwise preview terminate again
and run the command that the preview prints.

Before you pay an operation by hand, terminate it, even if it has failed. Also make sure that nobody has
requested it again under a new key or can still do so. A terminated operation may already have paid, so
to correct a request, follow docs/console.md#send-a-request-under-a-new-key.

A message that is still queued has no record. --queued creates one, which lasts 29 days. For a longer
window, use import --terminated with --window. If you misspell the key, operation or tenant, the message
will still run.

` + keysHelp + `

--exhausted selects one operation's exhausted records that need attention, across all tenants unless you
specify one. Both --keys and --exhausted skip any record that is running or requires --verified.`

func (a *app) newTerminateCmd() *cobra.Command {
	cmd := &cobra.Command{
		Short: "Cancel an operation that did not take effect and must not run", Long: terminateHelp,
		Example: `  claimonce terminate order-17 -o refund -t acme --reason 'the customer withdrew the order'
  claimonce terminate order-18 -o refund -t acme --queued --reason 'wrong amount'
  claimonce terminate --exhausted -o thumbnail --older-than 14d --reason 'the images are gone'`,
	}
	d := a.newDecideCmd(cmd, triage.ActionTerminate)
	d.addKeysFlags()
	d.addExhaustedFilterFlags()
	f := cmd.Flags()
	f.BoolVar(&d.decision.Verified, "verified", false,
		"confirm that the provider shows no effect beyond the completed steps")
	f.BoolVar(&d.allowMissingRecord, "queued", false,
		"accept a key without a record, because its message is still queued")
	return cmd
}
