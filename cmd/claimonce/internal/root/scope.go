package root

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/internal/triage"
)

// This file finds the record that a KEY argument names, and prints keys so that they can be pasted into commands. KEY
// is an idempotency key, a record's full id (which includes its tenant and operation), or the hash that logs show in
// place of a key. A hash cannot be reversed, so it is searched for among the records that need attention. With --scan,
// inspect searches the whole table, and also accepts a downstream key or a provider's id.

func (a *app) addScopeFlags(cmd *cobra.Command, s *triage.Scope) {
	cmd.Flags().StringVarP(&s.Operation, "operation", "o", a.getenv("CLAIMONCE_OPERATION"),
		"`name` of the operation (default $CLAIMONCE_OPERATION)")
	a.addTenantFlag(cmd, &s.Tenant)
}

func (a *app) addTenantFlag(cmd *cobra.Command, tenant *string) {
	cmd.Flags().StringVarP(tenant, "tenant", "t", "", "`name` of the tenant, if you use tenants")
}

// warnOfScopeTypos checks for a misspelled operation or tenant after a command finds nothing. It only prints a warning,
// because the sample can miss a rarely used name.
func (a *app) warnOfScopeTypos(ctx context.Context, c scopeTypoCheck) {
	switch problem, err := a.sampleTableForScopeTypos(ctx, c, sampleSizeToWarn); {
	case err != nil:
		fmt.Fprintln(a.stderr, "warning:", err)
	case problem != "":
		fmt.Fprintf(a.stderr, "warning: %s; check the spelling\n", problem)
	}
}
