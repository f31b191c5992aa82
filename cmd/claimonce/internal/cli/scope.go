package cli

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/typocheck"
	"github.com/claimonce/claimonce/internal/triage"
)

// AddScopeFlags adds --operation and --tenant to cmd.
func (s *Session) AddScopeFlags(cmd *cobra.Command, scope *triage.Scope) {
	cmd.Flags().StringVarP(&scope.Operation, "operation", "o", s.Env.Getenv("CLAIMONCE_OPERATION"),
		"`name` of the operation (default $CLAIMONCE_OPERATION)")
	addTenantFlag(cmd, &scope.Tenant)
}

func addTenantFlag(cmd *cobra.Command, tenant *string) {
	cmd.Flags().StringVarP(tenant, "tenant", "t", "", "`name` of the tenant, if you use tenants")
}

// WarnOfTypos checks for a misspelled operation or tenant after a command finds nothing. It only prints a warning,
// because the sample can miss a rarely used name.
func (d *Database) WarnOfTypos(ctx context.Context, c typocheck.Check) {
	switch problem, err := typocheck.Sample(ctx, d.Client.Dedupe, c, typocheck.SampleSizeToWarn); {
	case err != nil:
		fmt.Fprintln(d.term.Stderr, "warning:", err)
	case problem != "":
		fmt.Fprintf(d.term.Stderr, "warning: %s; check the spelling\n", problem)
	}
}
