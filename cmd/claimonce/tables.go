package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/spf13/cobra"

	auditdynamo "github.com/claimonce/claimonce/audit/dynamo"
	"github.com/claimonce/claimonce/store/dynamo"
)

// tables makes and checks the table of records, and the one of the audit trail if that is named.
func (a *app) tables() *cobra.Command {
	cmd := &cobra.Command{
		Use: "table", Short: "Make or check the DynamoDB table of records", Args: noKey,
		Long: `table makes or checks the DynamoDB table of records (--table). With --audit-table it does the same
for the audit trail's table.`,
		RunE: func(*cobra.Command, []string) error {
			return usage("say what to do with the table: create or check")
		},
	}
	var audit string
	cmd.PersistentFlags().StringVar(&audit, "audit-table", a.env("CLAIMONCE_AUDIT_TABLE"),
		"DynamoDB `name` of the audit trail's table, too; CLAIMONCE_AUDIT_TABLE sets a default")
	cmd.AddCommand(&cobra.Command{
		Use: "create", Short: "Make the table, or add what is missing from it", Args: noKey,
		Long: `create makes an on-demand table with its index and TTL, and waits until it is ready. You can run it
again at any time. It adds missing parts to an existing table, and only reports other differences.`,
		Example: "  claimonce table create --table claimonce --audit-table claimonce-audit",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.createTables(cmd.Context(), audit)
		},
	}, &cobra.Command{
		Use: "check", Short: "List the table's problems", Args: noKey,
		Long:    "check lists the table's problems, and exits with 1 if there are any. It changes nothing.",
		Example: "  claimonce table check",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.checkTables(cmd.Context(), audit)
		},
	})
	return cmd
}

// setupTime allows for the slowest case: adding an index to a large table.
const setupTime = 30 * time.Minute

type tableView struct {
	Table    string   `json:"table"`
	Created  bool     `json:"created"`
	Added    []string `json:"added,omitempty"`
	Problems []string `json:"problems,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
}

func (a *app) createTables(ctx context.Context, audit string) error {
	ctx, cancel := context.WithTimeout(ctx, setupTime)
	defer cancel()
	cfg, err := a.aws(ctx, "DYNAMODB")
	if err != nil {
		return err
	}
	client := dynamodb.NewFromConfig(cfg)
	rep, err := dynamo.Setup(ctx, client, a.table)
	if err != nil {
		return err
	}
	all := []tableView{{a.table, rep.Created, rep.Added, rep.Problems, rep.Warnings}}
	if audit != "" {
		rep, err := auditdynamo.Setup(ctx, client, audit)
		if err != nil {
			return err
		}
		all = append(all, tableView{audit, rep.Created, rep.Added, rep.Problems, rep.Warnings})
	}
	return a.tellTables(all)
}

func (a *app) tellTables(all []tableView) error {
	wrong := 0
	for _, v := range all {
		wrong += len(v.Problems)
		if a.asJSON {
			if err := a.print(v); err != nil {
				return err
			}
			continue
		}
		what := "was there as it should be"
		switch {
		case v.Created:
			what = "made"
		case len(v.Problems) > 0:
			what = "is not as it should be"
		case len(v.Added) > 0:
			what = "was there; added: " + strings.Join(v.Added, ", ")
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
		return fmt.Errorf("problems that somebody has to mend: %d", wrong)
	}
	return nil
}

func (a *app) checkTables(ctx context.Context, audit string) error {
	store, err := a.store(ctx)
	if err != nil {
		return err
	}
	if err := store.Check(ctx); err != nil {
		return err
	}
	names := []tableView{{Table: a.table}}
	if audit != "" {
		cfg, err := a.aws(ctx, "DYNAMODB")
		if err != nil {
			return err
		}
		t, err := auditdynamo.New(dynamodb.NewFromConfig(cfg), audit, auditdynamo.Config{})
		if err != nil {
			return err
		}
		if err := t.Check(ctx); err != nil {
			return err
		}
		names = append(names, tableView{Table: audit})
	}
	return a.tellTables(names)
}
