package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

// decision completes a command that changes one record. Its own flags write to dec.
func (a *app) decision(cmd *cobra.Command, dec *operator.Decision) *cobra.Command {
	a.decisionFlags(cmd, dec)
	return cmd
}

// decisionFlags does the work of [app.decision]. It returns the flags' values, for a command that has a second form.
func (a *app) decisionFlags(cmd *cobra.Command, dec *operator.Decision) (*operator.Scope, *consent) {
	cmd.Use, cmd.Args, cmd.ValidArgsFunction = string(dec.Verb)+" KEY", oneKey, a.completeKey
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
		return refused("it took effect at %s, and a retry would repeat that. If you want this, add --second-effect",
			timestamp(a.now(), rec.ClaimedAt))
	case plan.NeedsSkipSteps && !dec.SkipSteps:
		return refused("resolve completes the whole operation, and skips all further steps. If you want this, add " +
			"--skip-steps. If only the interrupted step took effect, use claimonce finish-step")
	case plan.NeedsResend && dec.Resend == "":
		return usage("nothing runs it by itself: say who sends it again, for example --resend 'the shop'")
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
