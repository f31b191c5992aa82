package main

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/ops/operator"
)

const (
	defaultDismissLimit = 1000
	maxDismissLimit     = 100_000
	defaultDismissRate  = 50 // Each job costs three writes, beside those of the workers.
)

// dismissFlags are the flags that only dismiss --exhausted has.
type dismissFlags struct {
	exhausted bool
	which     operator.Exhausted
	rate      float64
}

func (a *app) dismiss() *cobra.Command {
	cmd := &cobra.Command{
		Short: "Take unwanted operations off the attention list",
		Long: `dismiss takes a retryable operation off the attention list and lets its record expire. For a
completed operation, it drops the unsent outgoing messages. If the outcome is unknown, use resolve,
allow-retry or fail first. dismiss does not undo finished steps, and they can repeat after the expiry.

A listed record never expires, so exhausted jobs pile up. dismiss --exhausted takes those of one
operation together, for all tenants unless you name one. It leaves every record that is half done,
in doubt or running, or has changed since the preview. It says why, and then exits with 3. A plain
error under AtLeastOnce is no doubt, because that recovery declares a repeat harmless.

You can interrupt it and run it again at any time. Dead letters stay in their queue, and a dismissed
job still runs if you redrive its message.`,
		Example: `  claimonce dismiss 4:acme6:refundorder-17 --reason 'the customer withdrew the order'
  claimonce dismiss --exhausted -o thumbnail --older-than 14d --reason 'the images are gone'`,
	}
	dec := &operator.Decision{Verb: operator.VerbDismiss}
	scope, c := a.decisionFlags(cmd, dec)
	cmd.Use = "dismiss KEY | --exhausted"

	d, f := &dismissFlags{}, cmd.Flags()
	f.BoolVar(&d.exhausted, "exhausted", false, "dismiss all exhausted jobs of the operation, in place of one KEY")
	durationVar(f, &d.which.OlderThan, "older-than", "with --exhausted: only if the last claim is older, as in 14d")
	f.IntVar(&d.which.Limit, "limit", defaultDismissLimit, "with --exhausted: dismiss at most this many")
	numberVar(f, &d.rate, "rate", defaultDismissRate,
		"with --exhausted: at most this `number` per second; 0 means no limit")

	cmd.Args = func(cmd *cobra.Command, args []string) error {
		if !d.exhausted {
			return checkDismissOne(cmd, args)
		}
		d.which.Scope = *scope
		return d.check(cmd, args, dec.By)
	}
	dismissOne := cmd.RunE
	dismissMany := a.connected(func(ctx context.Context, _ []string) error {
		return a.dismissExhausted(ctx, d, dec.By, c)
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if d.exhausted {
			return dismissMany(cmd, args)
		}
		return dismissOne(cmd, args)
	}
	return cmd
}

// checkDismissOne insists on a key. Otherwise a script whose variable is not set would dismiss a whole operation.
func checkDismissOne(cmd *cobra.Command, args []string) error {
	for _, name := range []string{"older-than", "limit", "rate"} {
		if cmd.Flags().Changed(name) {
			return usage("--%s needs --exhausted", name)
		}
	}
	return oneKey(cmd, args)
}

func (d *dismissFlags) check(cmd *cobra.Command, args []string, by operator.Actor) error {
	switch {
	case len(args) > 0 || cmd.Flags().Changed("if-revision"):
		return usage("--exhausted takes many records, so it goes with neither a key nor --if-revision")
	case d.which.Operation == "":
		return usage("say with --operation whose exhausted jobs to dismiss")
	case strings.TrimSpace(by.Reason) == "":
		return usage("say why with --reason: it goes into the audit trail")
	case d.which.Limit < 1 || d.which.Limit > maxDismissLimit:
		return usage("--limit is %d; it must be from 1 to 100,000", d.which.Limit)
	}
	return nil
}

func (a *app) dismissExhausted(ctx context.Context, d *dismissFlags, by operator.Actor, c *consent) error {
	plan, err := a.desk.PlanDismissal(ctx, d.which)
	if err != nil {
		return err
	}
	if !a.asJSON {
		a.printDismissal(plan)
	}
	if plan.More {
		fmt.Fprintln(a.err, "there may be more: run this again afterwards, or raise --limit")
	}
	if !c.apply && !c.yes {
		if len(plan.Jobs) > 0 {
			a.suggestApply()
		}
		return a.printDismissalIfJSON(plan, "goes")
	}
	done, err := a.applyDismissal(ctx, plan, by, d.rate, c)
	for _, left := range done.Left {
		a.warn(fmt.Errorf("%s was not dismissed: %s", shellID(left.Key), left.Why))
	}
	done.Left = append(done.Left, plan.Left...)
	fmt.Fprintf(a.err, "dismissed: %d\n", len(done.Jobs))
	if err == nil && len(done.Left) > 0 {
		err = refused("records not dismissed, for the reasons above: %d; look at each with claimonce inspect ID",
			len(done.Left))
	}
	return errors.Join(err, a.printDismissalIfJSON(done, "dismissed"))
}

// applyDismissal asks for consent only if there is a job to dismiss.
func (a *app) applyDismissal(
	ctx context.Context, plan operator.Dismissal, by operator.Actor, rate float64, c *consent,
) (operator.Dismissal, error) {
	if len(plan.Jobs) == 0 {
		return operator.Dismissal{}, nil
	}
	if ok, err := c.given(ctx, a, fmt.Sprintf("%d to dismiss. This cannot be undone.", len(plan.Jobs))); !ok {
		return operator.Dismissal{}, err
	}
	if err := a.openTrail(ctx); err != nil {
		return operator.Dismissal{}, err
	}
	return a.desk.Dismiss(ctx, plan, by, rate)
}

// printDismissal prints the records that stay last, so that a long list of jobs does not scroll them away.
func (a *app) printDismissal(plan operator.Dismissal) {
	if len(plan.Jobs)+len(plan.Left) == 0 {
		fmt.Fprintln(a.out, "nothing found")
		return
	}
	columns(a.out, func(line func(...string)) {
		line("PLAN", "WAITING", "WHY", "ID")
		for _, rec := range plan.Jobs {
			line("goes", age(a.now(), decision.WaitingSince(rec, a.now())), a.whyListed(rec), shellID(rec.Key))
		}
		for _, left := range plan.Left {
			line("stays", "", left.Why, shellID(left.Key))
		}
	})
}

// A dismissalView is one record of dismiss --exhausted --json.
type dismissalView struct {
	ID     string `json:"id"`
	Action string `json:"action"` // "goes" in a preview, "dismissed" afterwards, or "stays"
	Why    string `json:"why,omitempty"`
}

func (a *app) printDismissalIfJSON(d operator.Dismissal, action string) error {
	if !a.asJSON {
		return nil
	}
	var views []dismissalView
	for _, rec := range d.Jobs {
		views = append(views, dismissalView{ID: rec.Key.StoreID(), Action: action})
	}
	for _, left := range d.Left {
		views = append(views, dismissalView{ID: left.Key.StoreID(), Action: "stays", Why: left.Why})
	}
	return printEach(a, views, func(v dismissalView) dismissalView { return v })
}
