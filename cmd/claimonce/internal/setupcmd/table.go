package setupcmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/cmdflag"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
	"github.com/claimonce/claimonce/store/dynamo"
)

func (a *app) newTableCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "table", Short: "Create or check the tables, or switch their region", Args: cmdflag.NoArgs,
		Long: "table creates or checks the table of records. With --audit-table it includes the audit table.",
		Example: `  claimonce table check
  claimonce table create --audit-table claimonce-audit`,
		RunE: func(*cobra.Command, []string) error {
			return exit.Usagef("specify a subcommand: create, check or activate")
		},
	}
	cmd.AddCommand(a.newCreateTableCmd(), &cobra.Command{
		Use: "check", Short: "List the table's problems", Args: cmdflag.NoArgs,
		Long: `check lists the table's problems and exits with 1 if there are any. It makes no changes. On DynamoDB,
it also notes anything that it could not check with your credentials, and whether they lack write
access.`,
		Example: "  claimonce table check",
		RunE: a.DB.WithConnection(func(ctx context.Context, _ []string) error {
			reports, err := a.checkTables(ctx)
			if err != nil {
				return err
			}
			return a.printTableSetupReports(reports)
		}),
	}, a.newActivateRegionCmd())
	return cmd
}

func (a *app) newCreateTableCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "create", Short: "Create the table, or add its missing parts", Args: cmdflag.NoArgs,
		Long: `create sets up an on-demand table with its index and TTL, marks your region as the active one, and
waits until the table is ready. Run it as an administrator, because the Terraform module's operator
policy does not allow creating a table or changing its settings.

A new table has no records, so finished operations would run again. If you have lost a table, follow
docs/restore.md.

If the DynamoDB table already exists, create shows which of these parts are missing, and adds them only
with --apply. You can use any table with string keys, but read docs/aws.md#use-an-existing-table
first: items written by another deduplicator don't count as completed, and restoring a shared table also
discards claimonce's latest records.

With --postgres, it creates the claimonce_records and claimonce_audit tables or applies any pending
migrations. It also builds missing indexes and rebuilds invalid ones. Workers can keep running.`,
		Example: `  claimonce table create --table claimonce --audit-table claimonce-audit
  claimonce table create --table orders --apply`,
	}
	apply := cmd.Flags().Bool("apply", false, "add the missing parts to an existing DynamoDB table")
	cmd.RunE = a.DB.WithConnection(func(ctx context.Context, _ []string) error {
		reports, err := a.createTables(ctx, *apply)
		if err == nil {
			err = a.printTableSetupReports(reports)
		}
		if err == nil && len(reports[0].WouldAdd) > 0 {
			a.PrintRerunCommand("Nothing was changed. To apply the change", "--apply")
		}
		return err
	})
	return cmd
}

type tableSetupReport struct {
	Table    string   `json:"table"`
	Created  bool     `json:"created"`
	Added    []string `json:"added,omitempty"`
	WouldAdd []string `json:"would_add,omitempty"`
	Problems []string `json:"problems,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
}

func (a *app) checkTables(ctx context.Context) ([]tableSetupReport, error) {
	reports := []tableSetupReport{{Table: a.DB.Table}}
	var err error
	if table, ok := a.DB.Store.(*dynamo.Store); ok {
		var report dynamo.Report
		report, err = table.Inspect(ctx)
		reports[0].Problems = report.Problems
		reports[0].Warnings = report.Warnings
	} else {
		err = a.DB.Store.Check(ctx)
	}
	if err != nil || a.DB.Audit == nil {
		return reports, err
	}
	trail := a.DB.Audit
	if a.DB.DynamoDB != nil { // Check TTL too. The workers' entries need it, although ours don't.
		if trail, err = dynamoaudit.New(a.DB.DynamoDB, a.DB.AuditTable, dynamoaudit.Config{}); err != nil {
			return reports, err
		}
	}
	return append(reports, tableSetupReport{Table: a.DB.AuditTable}), trail.Check(ctx)
}

func (a *app) printTableSetupReports(reports []tableSetupReport) error {
	problems := 0
	for _, report := range reports {
		problems += len(report.Problems)
		if a.JSON {
			if err := a.PrintJSON(report); err != nil {
				return err
			}
			continue
		}
		status := "ok"
		switch {
		case report.Created:
			status = "created"
		case len(report.Problems) > 0:
			status = "has problems"
		case len(report.WouldAdd) > 0:
			status = "exists; would add " + strings.Join(report.WouldAdd, ", ")
		case len(report.Added) > 0:
			status = "added " + strings.Join(report.Added, ", ")
		case len(report.Warnings) > 0:
			status = "ok, with notes"
		}
		fmt.Fprintf(a.Stdout, "table %s: %s\n", report.Table, status)
		for _, p := range report.Problems {
			fmt.Fprintln(a.Stdout, "  error:", p)
		}
		for _, w := range report.Warnings {
			fmt.Fprintln(a.Stdout, "  note:", w)
		}
	}
	if problems > 0 {
		return fmt.Errorf("problems to fix by hand: %d", problems)
	}
	return nil
}

func (a *app) newActivateRegionCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "activate", Short: "Make your region the only one that may write to the table", Args: cmdflag.NoArgs,
		Long: `activate switches the active region during a failover. Run it in the new region after the old region's
workers have stopped. Only the active region may write, because two regions of a global table could
otherwise both grant the same claim. See docs/restore.md for the full procedure.

Without --apply or --yes it only shows what would change.`,
		Example: `  AWS_REGION=eu-west-1 claimonce table activate
  AWS_REGION=eu-west-1 claimonce table activate --apply --reason "eu-central-1 is down"`,
	}
	by, c := triage.Actor{}, cli.AddConfirmFlags(cmd)
	a.DB.AddActorFlags(cmd, &by, "`text` for the audit trail")
	cmd.RunE = a.DB.WithConnection(func(ctx context.Context, _ []string) error { return a.switchRegion(ctx, by, c) })
	return cmd
}

// A regionSwitchResult is the output of activate.
type regionSwitchResult struct {
	Table   string `json:"table"`
	From    string `json:"from"` // empty if the table had no active region
	To      string `json:"to"`
	Applied bool   `json:"applied"`
}

const regionSwitchWarning = `Stop the workers in %s first, and wait for replication if you can.
A request whose record has not been replicated to this region would be paid again.
A running worker notices the switch only while replication works.
`

func (a *app) switchRegion(ctx context.Context, by triage.Actor, c *cli.ConfirmFlags) error {
	table, ok := a.DB.Store.(*dynamo.Store)
	if !ok {
		return exit.Usagef("only a DynamoDB table has an active region")
	}
	from, err := table.ActiveRegion(ctx)
	if err != nil {
		return err
	}
	change := regionSwitchResult{Table: a.DB.Table, From: from, To: a.DB.DynamoDB.Options().Region}
	if change.From == change.To {
		return a.printRegionSwitch(change)
	}
	fmt.Fprintf(a.Stderr, regionSwitchWarning, cmp.Or(from, "every other region"))
	change.Applied, err = a.Confirm(ctx, c, "This makes "+change.To+" the active region.")
	if change.Applied {
		if err = a.DB.AuditTableWideChange(ctx, by, "activate "+change.To); err == nil {
			err = table.Activate(ctx)
		}
	}
	if err == nil {
		err = a.printRegionSwitch(change)
	}
	if err == nil && !change.Applied {
		a.SuggestApply()
	}
	return err
}

func (a *app) printRegionSwitch(change regionSwitchResult) error {
	from := cmp.Or(change.From, "none")
	switch {
	case a.JSON:
		return a.PrintJSON(change)
	case change.From == change.To:
		fmt.Fprintf(a.Stdout, "table %s: %s is already the active region\n", change.Table, change.To)
	case change.Applied:
		fmt.Fprintf(a.Stdout, "table %s: the active region has changed from %s to %s\n", change.Table, from, change.To)
	default:
		fmt.Fprintf(a.Stdout, "table %s: the active region would change from %s to %s\n", change.Table, from, change.To)
	}
	return nil
}
