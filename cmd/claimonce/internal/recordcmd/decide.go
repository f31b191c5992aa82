package recordcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/recordjson"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/typocheck"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// A decideCmd is one run of resolve, allow-retry or terminate, the commands that let an operator set an operation's
// outcome manually. Each loads the record, previews the change, and writes it after confirmation, unless the record's
// revision has changed in the meantime. The methods for bulk decisions are in bulk.go.
type decideCmd struct {
	*app

	cmd      *cobra.Command
	decision triage.Decision
	scope    triage.Scope
	confirm  *cli.ConfirmFlags

	revisionPrefix     string // prefix of the revision that the operator saw
	step               string // the step whose outcome the operator checked with the provider
	allowMissingRecord bool   // whether to accept a key that has no record (--queued)
	bulk               bulkSelectionFlags
}

// newDecideCmd sets up cmd with the flags and behavior that all actions share.
func (a *app) newDecideCmd(cmd *cobra.Command, action triage.Action) *decideCmd {
	d := &decideCmd{app: a, cmd: cmd, decision: triage.Decision{Action: action}, confirm: cli.AddConfirmFlags(cmd)}
	a.AddScopeFlags(cmd, &d.scope)
	a.DB.AddActorFlags(cmd, &d.decision.By, "`text` for the record and the audit trail (required)")
	cmd.Flags().StringVar(&d.revisionPrefix, "if-revision", "", "decide only if the record still has this `revision`")
	cmd.Use = string(action) + " KEY"
	cmd.Long += "\n\nWithout --apply or --yes, this is only a preview."
	cmd.ValidArgsFunction = a.shellCompleteKey
	cmd.Args = func(_ *cobra.Command, args []string) error {
		return cmp.Or(d.checkFlagCombination(), d.checkArgs(args), d.checkFlags())
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := a.DB.Connect(cmd.Context()); err != nil {
			return err
		}
		if d.isBulk() {
			return d.decideBulk(cmd.Context())
		}
		return a.explainRejection(d.decideOne(cmd.Context(), args[0]))
	}
	return d
}

// explainRejection rewords the error of a rejected decision, which is written for logs and therefore hides the key.
func (a *app) explainRejection(err error) error {
	if e, ok := errors.AsType[*engine.Error](err); ok && engine.IsAnyError(e, dedupe.ErrNotAllowed, store.ErrConflict) {
		return fmt.Errorf("%s: %w\nFor details and next steps: %s", termtext.Key(e.Key), e.Err, a.InspectCommand(e.Key))
	}
	return err
}

func (d *decideCmd) checkArgs(args []string) error {
	if d.isBulk() {
		return d.checkBulkFlags(args)
	}
	return requireOneKey(d.cmd, args)
}

func (d *decideCmd) checkFlags() error {
	switch reason := strings.TrimSpace(d.decision.By.Reason); {
	case reason == "" || reason == cli.Placeholder:
		return exit.Usagef("--reason is required; it is saved in the record and the audit trail")
	case d.revisionPrefix == "" && d.cmd.Flags().Changed("if-revision"): // A script may have used an unset variable.
		return exit.Usagef("--if-revision is empty: pass the revision that you saw")
	}
	return nil
}

func (d *decideCmd) decideOne(ctx context.Context, arg string) error {
	seen, err := d.loadRecord(ctx, arg)
	if err != nil {
		return err
	}
	plan, err := d.planSingleDecision(seen)
	if err != nil {
		return err
	}
	if !d.JSON {
		d.printPlan(plan)
	} else if plan.Warning != "" {
		fmt.Fprintln(d.Stderr, "warning:", termtext.Sanitize(plan.Warning))
	}
	ok, err := d.Confirm(ctx, d.confirm, "This cannot be undone.")
	if err != nil {
		return err
	}
	if !ok {
		d.SuggestApply("--if-revision", fmt.Sprintf("%.8s", plan.Revision))
		return d.printRecordIfJSON(plan.After)
	}
	if err := d.DB.EnableAuditedWrites(ctx); err != nil {
		return err
	}
	rec, err := d.DB.Client.DecideAsPlanned(ctx, plan, d.decision)
	if err != nil {
		return err
	}
	if plan.OnlyStops() { // Don't print "done" or exit with 0: both signal that it is safe to pay by hand.
		return errors.Join(exit.Rejectedf("stopped. %s", triage.MayStillPayWarning), d.printRecordIfJSON(rec))
	}
	fmt.Fprintln(d.Stderr, "done")
	return d.printRecordIfJSON(rec)
}

func (d *decideCmd) planSingleDecision(rec store.Record) (triage.DecisionPlan, error) {
	// During an outage, harmless retries can change rec.Revision faster than an operator can confirm a decision, so use
	// a revision that ignores those retries.
	revision := d.DB.Client.OperatorVisibleRevision(rec)
	if !strings.HasPrefix(revision, d.revisionPrefix) {
		return triage.DecisionPlan{}, fmt.Errorf("%w; check again with %s",
			triage.ErrRecordChanged, d.InspectCommand(rec.Key))
	}
	if err := d.checkExpectedStep(rec); err != nil {
		return triage.DecisionPlan{}, err
	}
	d.decision.Revision = revision
	plan, err := d.DB.Client.PlanDecision(rec, d.decision)
	if err != nil {
		return triage.DecisionPlan{}, err
	}
	return plan, cmp.Or(checkRequiredFlags(plan, d.decision), d.requirePreview(rec))
}

// loadRecord loads the record that arg identifies. A missing record is an error, because otherwise a command with a
// misspelled key would appear to succeed. The exception is terminate --queued, which cancels a message that no worker
// has claimed yet. In that case, loadRecord returns a record with only its key set.
func (d *decideCmd) loadRecord(ctx context.Context, arg string) (store.Record, error) {
	rec, err := d.findRecord(ctx, d.cmd, d.scope, arg, searchFlags{})
	switch {
	case !errors.Is(err, triage.ErrNotFound) || d.decision.Action != triage.ActionTerminate:
		return rec, err
	case !d.allowMissingRecord:
		return rec, fmt.Errorf("%w\nIf the key is correct and its message is still queued, add --queued", err)
	}
	// arg is either a bare idempotency key or a full id, which combines tenant, operation and key in one string.
	key, err := store.ParseStoreID(arg)
	if err != nil {
		key = dedupe.Key{Tenant: d.scope.Tenant, Operation: d.scope.Operation, ID: arg}
	} else if d.scope.Operation != "" { // Without a record, there is no way to tell whether arg is a key or an id.
		return rec, exit.Usagef("%s could be either a key or a full id: "+
			"pass the full id, and clear the operation with --operation=",
			shellword.Quote(arg))
	}
	if err := key.Validate(); err != nil {
		return rec, exit.Usagef("%w", err)
	}
	if loggedHashPattern.MatchString(arg) { // The hash: prefix would not help, because it only finds existing records.
		fmt.Fprintln(d.Stderr, "warning: if this is a hash from a log, it stops nothing; pass the message's real key")
	}
	d.DB.WarnOfTypos(ctx, typocheck.ForKeys(key))
	return store.Record{Key: key}, nil
}

// checkExpectedStep checks that --step, if set, names the step whose outcome is currently unknown. This prevents a
// repeated command from resolving a later step by accident.
func (d *decideCmd) checkExpectedStep(rec store.Record) error {
	if step, _ := rec.InterruptedStep(); d.step != "" && step.Name != d.step {
		return exit.Rejectedf("step %q does not have an unknown outcome; check again with %s",
			d.step, d.InspectCommand(rec.Key))
	}
	return nil
}

// requirePreview rejects a decision that is repeated without a new preview, for example from shell history.
// Repeating allow-retry is unsafe because the earlier retry, or a colleague, may have made the payment since then.
// Repeating a terminate that first ran while a request could still be in flight is unsafe too: the operator's check
// with the provider (--verified) came too early to rule out a payment.
//
// Resuming a handler after a rejected success needs a preview too, so that a script cannot do it unnoticed.
func (d *decideCmd) requirePreview(rec store.Record) error {
	retriesAgain := d.decision.Action == triage.ActionAllowRetry && !rec.DecidedAt.IsZero()
	confirmsStop := d.decision.Action == triage.ActionTerminate && rec.Terminal() && triage.UnsafeToRepeat(rec)
	skipsPreview := !d.confirm.PreviewOnly() && d.revisionPrefix == ""
	if skipsPreview && (retriesAgain || confirmsStop) {
		return exit.Rejectedf("an operator has already made a decision on this operation, " +
			"so your check may be out of date. Run this command without --yes or --apply, check again, " +
			"and then run the printed command")
	}
	resumes := d.decision.Action == triage.ActionAllowRetry || d.decision.Step != ""
	if reason := triage.RejectedSuccessReason(rec); skipsPreview && resumes && reason != "" {
		return exit.Rejectedf("the operation was not resumed, because %s. Run this command without --yes or --apply, "+
			"check what the handler did, and then run the printed command", reason)
	}
	return nil
}

// checkRequiredFlags returns an explanatory error if the plan requires a flag that the operator did not pass.
func checkRequiredFlags(plan triage.DecisionPlan, dec triage.Decision) error {
	switch {
	case plan.OnlyStops() && !dec.Verified:
		return exit.Rejectedf("%s: not terminated, because %s.\n%s\n"+
			"To stop the operation now, add --verified if the provider shows %s so far", termtext.Key(plan.Before.Key),
			triage.ProviderCheckReason(plan.Before), plan.Warning, requiredEvidenceText(plan.Before))
	case plan.NeedsVerified && !dec.Verified:
		return missingVerifiedFlagError(plan.Before)
	case plan.NeedsDropMessages && !dec.DropMessages:
		return exit.Rejectedf("the operation is already completed, but its outbox messages have not been sent. " +
			"If they must never be sent, add --drop-messages")
	case plan.NeedsSkipSteps && !dec.SkipSteps:
		return missingSkipStepsFlagError(plan.Before)
	}
	return nil
}

func missingSkipStepsFlagError(rec store.Record) error {
	const skipHint = "If the whole operation is done, add --skip-steps, " +
		"which skips the handler's remaining steps, database writes and messages"
	if step, interrupted := rec.InterruptedStep(); interrupted {
		return exit.Rejectedf("the handler may have several steps. If the interrupted one took effect, "+
			"add --step %s with --provider-id. %s",
			shellword.Quote(step.Name), skipHint)
	}
	return exit.Rejectedf("the handler may have steps left. %s", skipHint)
}

// missingVerifiedFlagError returns the error for terminating an operation that may have taken effect without passing
// --verified. The message also warns against sending a corrected request, such as one with a different amount, under a
// new key.
func missingVerifiedFlagError(rec store.Record) error {
	correction := "Until then, do not send a correction under a new key, because both requests could be paid."
	if rec.Partial() {
		correction = "Even then, never send the whole request or its correction under a new key: " +
			"that would repeat the completed steps."
	}
	period := ""
	if rec.Imported { // The record was created after the fact, so any payment predates it.
		period = " about the time before the import"
	}
	stop := ""
	if triage.MustStopWorkers(rec) {
		stop = triage.StopWorkersWarning + "\n"
	}
	return exit.Rejectedf("%s: not terminated, because %s.\n%sAsk the provider%s. "+
		"Add --verified only if it shows %s, and no request is in flight.\n%s\n"+
		"To correct the request, follow "+triage.NewKeyDocLink,
		termtext.Key(rec.Key), triage.ProviderCheckReason(rec), stop, period, requiredEvidenceText(rec), correction)
}

// requiredEvidenceText describes what the provider must show before an operator may pass --verified.
func requiredEvidenceText(rec store.Record) string {
	if rec.Partial() {
		return "no effect beyond the completed steps"
	}
	return "no effect"
}

func (a *app) printPlan(p triage.DecisionPlan) {
	rec := p.Before
	fmt.Fprintf(a.Stdout, "%s: %s → %s\n", termtext.Key(rec.Key), triage.StateName(a.DB.Client.StateOf(rec)),
		triage.StateName(a.DB.Client.StateOf(p.After)))
	termtext.PrintColumns(a.Stdout, func(line func(...string)) {
		if key := rec.Key; rec.State == store.StateAbsent { // Print the key so that the operator can spot a typo.
			line("  key", fmt.Sprintf("%q (operation %q, tenant %q)", key.ID, key.Operation, key.Tenant))
		}
		if rec.Reason != "" {
			line("  last reason", rec.Reason)
		}
		if len(rec.Labels) > 0 {
			line("  labels", formatLabels(rec.Labels))
		}
		after := a.DB.Client.DescribeStepsWithIDs(p.After) // Only the id supplied by the operator is printed.
		for i, step := range a.DB.Client.DescribeSteps(rec) {
			text := step.Name + ": " + stepStatus(step)
			if step.Interrupted && i < len(after) && !after[i].Interrupted {
				text += " → " + stepStatus(after[i])
			}
			line("  step", text)
		}
		line("  afterwards", p.Consequence)
		if p.After.State == store.StateRetryable && triage.IsFromQueue(p.After) {
			when := a.DB.Client.DescribeReturn(p.After)
			line("  its message", "will be redelivered after its backoff if still queued, "+when)
			line("  if a dead letter", a.redriveCommandLine(rec))
			if !isBrokerKnown(rec) {
				line("", cli.KafkaFlagsNote)
			}
		}
		if !p.After.ExpiresAt.IsZero() {
			line("  expires", termtext.Timestamp(a.DB.Now(), p.After.ExpiresAt))
		}
	})
	if p.Warning != "" {
		fmt.Fprintln(a.Stdout, "  "+termtext.Sanitize(p.Warning))
	}
}

func (a *app) printRecordIfJSON(rec store.Record) error {
	if !a.JSON {
		return nil
	}
	return a.PrintJSON(recordjson.New(&a.DB.Client, rec))
}
