package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

func (a *app) resolve() *cobra.Command {
	const jsonType = "application/json"
	dec, res := &operator.Decision{Verb: operator.VerbResolve}, &dedupe.Result{}
	cmd := a.decision(&cobra.Command{
		Short: "Record that a whole operation is done",
		Long: `resolve marks a whole operation as completed. Use it when the provider shows that all of it took
effect. Its messages then count as duplicates, and its handler never runs again. That also
overrules a failed record. For a key without a record, use import.

If the handler may have steps left, resolve needs --skip-steps. To answer only for the interrupted
step and let the handler go on, use finish-step.

--result sets the result that duplicates get. If the operation is completed already, --result
corrects the stored result, and nothing runs again. Leave --result out if your consumer has a Codec:
this program cannot seal, and the consumer refuses an unsealed result.`,
		Example: `  claimonce resolve 4:acme6:refundorder-17 --reason 're_91 is in their list' --skip-steps
  echo '{"id":"re_91"}' | claimonce resolve order-17 -o refund -t acme --reason 're_91' --result - --yes`,
	}, dec)
	file := cmd.Flags().String("result", "", "`file` with the operation's result, or - for standard input")
	cmd.Flags().StringVar(&res.ContentType, "content-type", jsonType, "`type` of the result")
	cmd.Flags().BoolVar(&dec.SkipSteps, "skip-steps", false, "complete it although further steps then never run")
	cmd.Flags().IntVar(&res.Status, "status", 0, "status `code` of the result, if it has one")
	cmd.PreRunE = func(*cobra.Command, []string) (err error) {
		switch *file {
		case "":
			return nil
		case "-":
			res.Body, err = io.ReadAll(a.in)
		default:
			res.Body, err = os.ReadFile(*file)
		}
		if err == nil && res.ContentType == jsonType && !json.Valid(res.Body) { // No duplicate could read it.
			return usage("the result is not valid JSON: correct it, or set --content-type")
		}
		dec.Result = res
		return err
	}
	return cmd
}

func (a *app) allowRetry() *cobra.Command {
	dec := &operator.Decision{Verb: operator.VerbAllowRetry}
	cmd := a.decision(&cobra.Command{
		Short: "Let an operation run again, from its first unfinished step",
		Long: `allow-retry lets an operation run again. First check at the provider that the interrupted step
did not take effect and that no request is still in flight. Without such a step, check the whole
operation.

It runs when its message next arrives: from the queue, from a redrive or from its producer. Finished
steps don't run again. It gets new provider keys unless an earlier attempt is in doubt.

If the provider declined the step after a doubt, allow-retry makes that decline count. The step
then does not run again, and the handler may compensate.

If the operation's reason begins with steps_not_vouched_for, you also vouch that the deployed
handler still calls the steps that were begun. That handler may then go on with them.`,
		Example: `  claimonce allow-retry 4:acme6:refundorder-17 --reason 'not in their list after an hour'`,
	}, dec)
	cmd.Flags().StringVar(&dec.Resend, "resend", "", "`who` sends the message again (required if the outcome is known)")
	secondEffectFlag(cmd, dec)
	return cmd
}

func secondEffectFlag(cmd *cobra.Command, dec *operator.Decision) {
	cmd.Flags().BoolVar(&dec.SecondEffect, "second-effect", false, "let a completed operation take effect again")
}

func (a *app) fail() *cobra.Command {
	return a.decision(&cobra.Command{
		Short: "Record that an operation must never run again",
		Long: `fail marks an operation as failed. First check at the provider that nothing took effect beyond its
finished steps, and that no request is still in flight. fail does not undo finished steps.

Its messages go to the dead-letter queue with your reason. A client may then pay under a new key, and
the same key can run again once the record has expired. Both repeat the finished steps.

For a key without a record, use import --failed.`,
		Example: `  claimonce fail 4:acme6:refundorder-17 --reason 'the account is closed; paid by cheque'`,
	}, &operator.Decision{Verb: operator.VerbFail})
}

// notForErasure is for people who take forget by its name.
const notForErasure = "forget is not for erasing personal data. For that, read docs/security.md#personal-data."

func (a *app) forget() *cobra.Command {
	dec := &operator.Decision{Verb: operator.VerbForget}
	cmd := a.decision(&cobra.Command{
		Short: "Free a key for a corrected request",
		Long: `forget lets a corrected request use the key of a completed, failed or retryable operation. Normally a
different request with the same key is refused. Afterwards the next request with that key runs, even
a late duplicate of the old one. So a completed operation needs --second-effect: it can pay again.

` + notForErasure + `

forget refuses an operation in doubt: its outcome is unknown, or an attempt may have taken effect.
The corrected request could pay beside that attempt. Ask the provider first. If nothing took effect,
use fail and then forget. allow-retry does not end the doubt.

forget also refuses a half-done operation, because its finished steps would run again.`,
		Example: `  claimonce forget 4:acme6:refundorder-17 --reason 'wrong amount' --resend 'the shop, corrected'`,
		PreRunE: func(*cobra.Command, []string) error {
			if dec.Resend == "" {
				return usage("say with --resend who sends the corrected request: nothing else will run it. %s",
					notForErasure)
			}
			return nil
		},
	}, dec)
	cmd.Flags().StringVar(&dec.Resend, "resend", "", "`who` sends the corrected request (required)")
	secondEffectFlag(cmd, dec)
	return cmd
}

func (a *app) finishStep() *cobra.Command {
	dec := &operator.Decision{Verb: operator.VerbFinishStep}
	cmd := a.decision(&cobra.Command{
		Short: "Record that the interrupted step took effect",
		Long: `finish-step marks the interrupted step as finished. Use it when the provider shows that the step took
effect. The step never runs again, and the handler goes on after it at the next delivery. Until then
the operation stays on the attention list. If its message is a dead letter, redrive it.

For a Call, prefer finish-step to resolve: its duplicates then get the provider's id as their result.

Give the id that the step would have returned. The handler and its later steps get that id, and you
cannot correct it afterwards.`,
		Example: `  claimonce finish-step 4:acme6:refundorder-17 --step refund --provider-id re_91 --reason 'listed'`,
	}, dec)
	f := cmd.Flags()
	step := f.String("step", "", "`name` of the interrupted step, as inspect shows it (required)")
	f.StringVar(&dec.ProviderID, "provider-id", "", "the provider's `id` for the step's effect")
	f.BoolVar(&dec.NoProviderID, "no-provider-id", false, "give the handler and its later steps an empty id")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		dec.ProviderID = strings.TrimSpace(dec.ProviderID)
		switch {
		case *step == "":
			return usage("name the interrupted step with --step; claimonce inspect shows it")
		case dec.ProviderID == blankToFill || (dec.ProviderID == "") != dec.NoProviderID:
			return usage("later steps get the provider's id: give either --provider-id or --no-provider-id")
		}
		return nil
	}
	return cmd
}

// checkStep stops a repeated command from answering for a later step.
func checkStep(cmd *cobra.Command, rec store.Record) error {
	named := cmd.Flags().Lookup("step")
	if step, _ := rec.Interrupted(); named != nil && step.Step != named.Value.String() {
		return refused("the step %q is not in doubt; look again with claimonce inspect %s",
			named.Value.String(), shellID(rec.Key))
	}
	return nil
}

// decision completes a command that changes one record. Its own flags write to dec.
func (a *app) decision(cmd *cobra.Command, dec *operator.Decision) *cobra.Command {
	a.decisionFlags(cmd, dec)
	return cmd
}

// decisionFlags does the work of [app.decision]. It returns the flags' values, for a command that has a second form.
func (a *app) decisionFlags(cmd *cobra.Command, dec *operator.Decision) (*operator.Scope, *consent) {
	cmd.Use = string(dec.Verb) + " KEY"
	cmd.Args = oneKey
	cmd.ValidArgsFunction = a.completeKey
	cmd.Long += "\n\nWithout --apply or --yes, this is only a preview."
	var scope operator.Scope
	a.scopeFlags(cmd, &scope)
	a.actorFlags(cmd, &dec.By, "`text` for the record and the audit trail (required)")
	c := consentFlags(cmd)
	revision := cmd.Flags().String("if-revision", "", "decide only if the record still has this `revision`")
	cmd.RunE = a.connected(func(ctx context.Context, args []string) error {
		if strings.TrimSpace(dec.By.Reason) == "" {
			return usage("say why with --reason: it goes into the record and the audit trail")
		}
		if *revision == "" && cmd.Flags().Changed("if-revision") { // A script's variable was not set.
			return usage("--if-revision is empty: give the revision that you saw")
		}
		rec, err := a.find(ctx, cmd, scope, args[0], false)
		if err != nil {
			return err
		}
		if !strings.HasPrefix(decision.Revision(rec), *revision) {
			return fmt.Errorf("%w; look again with claimonce inspect %s", decision.ErrChanged, shellID(rec.Key))
		}
		if err := checkStep(cmd, rec); err != nil {
			return err
		}
		dec.Revision = rec.Revision
		return a.decide(ctx, rec, *dec, c)
	})
	return &scope, c
}

func (a *app) decide(ctx context.Context, rec store.Record, dec operator.Decision, c *consent) error {
	plan, err := a.desk.Plan(rec, dec)
	switch {
	case err != nil:
		return err
	case plan.NeedsSecondEffect && !dec.SecondEffect:
		return a.refuseSecondEffect(rec, dec.Verb)
	case plan.NeedsSkipSteps && !dec.SkipSteps:
		return refused("resolve completes the whole operation, and skips all further steps. If you want this, add " +
			"--skip-steps. If only the interrupted step took effect, use claimonce finish-step")
	case plan.NeedsResend && dec.Resend == "":
		return usage("its message may be gone: say who sends it again, for example --resend 'the shop'")
	case !a.asJSON:
		a.printPlan(plan)
	}
	ok, err := c.given(ctx, a, "This cannot be undone.")
	if err != nil {
		return err
	}
	if !ok {
		a.suggestApply("--if-revision", fmt.Sprintf("%.8s", decision.Revision(rec)))
		return a.printIfJSON(plan.After)
	}
	if err := a.openTrail(ctx); err != nil {
		return err
	}
	if rec, err = a.desk.Decide(ctx, rec, dec); err != nil {
		return err
	}
	fmt.Fprintln(a.err, "done")
	return a.printIfJSON(rec)
}

func (a *app) refuseSecondEffect(rec store.Record, verb operator.Verb) error {
	when := "at " + timestamp(a.now(), rec.ClaimedAt)
	if rec.Mode == 0 { // Nobody has claimed it, so that is the time of its import. The provider shows nothing there.
		when = "before a person recorded it at " + timestamp(a.now(), rec.EndedAt)
	}
	text := "it took effect " + when + ", and even a late duplicate would repeat that."
	if verb == operator.VerbForget {
		text += " " + notForErasure
	}
	return refused("%s If you want a second effect, add --second-effect", text)
}

func (a *app) printPlan(p operator.Plan) {
	rec := p.Before
	fmt.Fprintf(a.out, "%s: %s → %s\n", sanitize(rec.Key.StoreID()),
		oncall.StateName(rec.State), oncall.StateName(p.After.State))
	columns(a.out, func(line func(...string)) {
		if rec.Reason != "" {
			line("  last reason", rec.Reason)
		}
		if len(rec.Labels) > 0 {
			line("  labels", labelsText(rec.Labels))
		}
		after := a.desk.Steps(p.After)
		for i, step := range a.desk.Steps(rec) {
			text := step.Step + ": " + stepStatus(step)
			if step.Interrupted && i < len(after) && !after[i].Interrupted {
				text += " → " + stepStatus(after[i])
			}
			line("  step", text)
		}
		line("  afterwards", p.Then)
		if p.Redelivery > 0 {
			line("  its message", "if still queued, comes back within about "+roughly(p.Redelivery))
			line("  if a dead letter", redriveCommand(rec.Key))
		}
		if !p.After.ExpiresAt.IsZero() {
			line("  expires", timestamp(a.now(), p.After.ExpiresAt))
		}
	})
	if p.Warning != "" {
		fmt.Fprintln(a.out, "  "+sanitize(p.Warning))
	}
}

func (a *app) printIfJSON(rec store.Record) error {
	if !a.asJSON {
		return nil
	}
	return a.print(a.viewOf(rec))
}
