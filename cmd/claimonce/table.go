package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/store/dynamo"
)

func (a *app) tables() *cobra.Command {
	cmd := &cobra.Command{
		Use: "table", Short: "Create or check the tables, or switch their region", Args: noKey,
		Long: "table creates or checks the table of records. With --audit-table it includes the audit table.",
		RunE: func(*cobra.Command, []string) error {
			return usage("say what to do with the table: create, check or activate")
		},
	}
	report := func(run func(context.Context) ([]tableReport, error)) func(*cobra.Command, []string) error {
		return a.connected(func(ctx context.Context, _ []string) error {
			reports, err := run(ctx)
			if err != nil {
				return err
			}
			return a.printTables(reports)
		})
	}
	cmd.AddCommand(&cobra.Command{
		Use: "create", Short: "Create the table, or add its missing parts", Args: noKey,
		Long: `create makes an on-demand table with its index and TTL, and waits until it is ready. You can run it
again at any time. It adds missing parts to an existing table, and only reports other differences.
If the table names no active region, create names yours.

With --postgres it makes claimonce_records and claimonce_audit, or applies the migrations that they
lack. It builds missing and invalid indexes. Workers can keep running.`,
		Example: "  claimonce table create --table claimonce --audit-table claimonce-audit",
		RunE:    report(func(ctx context.Context) ([]tableReport, error) { return a.createTables(ctx) }),
	}, &cobra.Command{
		Use: "check", Short: "List the table's problems", Args: noKey,
		Long: `check lists the table's problems, and exits with 1 if there are any. It changes nothing.
On DynamoDB, a note says what your credentials could not check, and whether they may not write.`,
		Example: "  claimonce table check",
		RunE:    report(a.checkTables),
	}, a.activate())
	return cmd
}

type tableReport struct {
	Table    string   `json:"table"`
	Created  bool     `json:"created"`
	Added    []string `json:"added,omitempty"`
	Problems []string `json:"problems,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
}

func (a *app) checkTables(ctx context.Context) ([]tableReport, error) {
	reports := []tableReport{{Table: a.table}}
	var err error
	if table, ok := a.store.(*dynamo.Store); ok {
		var found dynamo.Report
		found, err = table.Inspect(ctx)
		reports[0].Problems, reports[0].Warnings = found.Problems, found.Warnings
	} else {
		err = a.store.Check(ctx)
	}
	if err != nil || a.audit == nil {
		return reports, err
	}
	return append(reports, tableReport{Table: a.auditTable}), a.audit.Check(ctx)
}

func (a *app) printTables(all []tableReport) error {
	wrong := 0
	for _, v := range all {
		wrong += len(v.Problems)
		if a.asJSON {
			if err := a.print(v); err != nil {
				return err
			}
			continue
		}
		what := "ok"
		switch {
		case v.Created:
			what = "created"
		case len(v.Problems) > 0:
			what = "has problems"
		case len(v.Added) > 0:
			what = "added " + strings.Join(v.Added, ", ")
		case len(v.Warnings) > 0:
			what = "ok, with notes"
		}
		fmt.Fprintf(a.out, "table %s: %s\n", v.Table, what)
		for _, p := range v.Problems {
			fmt.Fprintln(a.out, "  wrong:", p)
		}
		for _, w := range v.Warnings {
			fmt.Fprintln(a.out, "  note:", w)
		}
	}
	if wrong > 0 {
		return fmt.Errorf("problems to fix by hand: %d", wrong)
	}
	return nil
}
