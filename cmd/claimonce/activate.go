package main

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store/dynamo"
)

func (a *app) activate() *cobra.Command {
	cmd := &cobra.Command{
		Use: "activate", Short: "Make your region the only one that may write to the table", Args: noKey,
		Long: `activate is the switch of a failover. Run it in the new region, after the old region's workers have
stopped. Two regions of a global table can both grant a claim, so all but the active one are refused.
docs/restore.md has all steps.

Without --apply or --yes it only shows what would change.`,
		Example: `  AWS_REGION=eu-west-1 claimonce table activate
  AWS_REGION=eu-west-1 claimonce table activate --apply --reason "eu-central-1 is down"`,
	}
	by, c := operator.Actor{}, consentFlags(cmd)
	a.actorFlags(cmd, &by, "`text` for the audit trail")
	cmd.RunE = a.connected(func(ctx context.Context, _ []string) error { return a.switchRegion(ctx, by, c) })
	return cmd
}

// A regionSwitch is the output of activate.
type regionSwitch struct {
	Table   string `json:"table"`
	From    string `json:"from"` // empty if the table named no region
	To      string `json:"to"`
	Applied bool   `json:"applied"`
}

const beforeSwitch = `Stop the workers in %s first, and wait for replication if you can. A request whose record has not
arrived here would be paid again. A running worker notices the switch only while replication works.
`

func (a *app) switchRegion(ctx context.Context, by operator.Actor, c *consent) error {
	table, ok := a.store.(*dynamo.Store)
	if !ok {
		return usage("only a DynamoDB table has an active region")
	}
	from, err := table.ActiveRegion(ctx)
	if err != nil {
		return err
	}
	change := regionSwitch{Table: a.table, From: from, To: a.dynamoDB.Options().Region}
	if change.From == change.To {
		return a.printSwitch(change)
	}
	fmt.Fprintf(a.err, beforeSwitch, cmp.Or(from, "every other region"))
	change.Applied, err = c.given(ctx, a, "This makes "+change.To+" the active region.")
	if change.Applied {
		if err = a.announceTable(ctx, by, "activate "+change.To); err == nil {
			err = table.Activate(ctx)
		}
	}
	if err == nil {
		err = a.printSwitch(change)
	}
	if err == nil && !change.Applied {
		a.suggestApply()
	}
	return err
}

func (a *app) printSwitch(change regionSwitch) error {
	from := cmp.Or(change.From, "none")
	switch {
	case a.asJSON:
		return a.print(change)
	case change.From == change.To:
		fmt.Fprintf(a.out, "table %s: %s is the active region already\n", change.Table, change.To)
	case change.Applied:
		fmt.Fprintf(a.out, "table %s: the active region has changed from %s to %s\n", change.Table, from, change.To)
	default:
		fmt.Fprintf(a.out, "table %s: the active region would change from %s to %s\n", change.Table, from, change.To)
	}
	return nil
}
