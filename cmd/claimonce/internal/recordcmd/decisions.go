package recordcmd

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cmdflag"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/typocheck"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
)

func (a *app) newDecisionsCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "decisions", Short: "Show who decided what, when and why", Args: cmdflag.NoArgs,
		Long: `decisions shows the operators' entries in the audit table, oldest first.
If it finds no entries, it checks --operation and --tenant for typos, as list does.
Entries identify a key by its hash. To find the record, run "inspect hash:HASH --scan".

An "intended" entry is stored before each action. If the action writes a record, a second entry
shows the outcome of that write.

If the audit trail is a file, follow it with "tail -F" instead. Each entry is one line of JSON.`,
		Example: "  claimonce decisions --audit-table claimonce-audit --since 7d",
	}
	scope, since := triage.Scope{}, 24*time.Hour
	a.AddScopeFlags(cmd, &scope)
	cmdflag.DurationVar(cmd.Flags(), &since, "since", "how far to look back, as in 12h or 7d")
	cmd.RunE = a.DB.WithConnection(func(ctx context.Context, _ []string) error {
		if a.DB.Audit == nil {
			return a.DB.NoAuditTableError()
		}
		return a.printDecisions(ctx, scope, time.Now().Add(-since))
	})
	return cmd
}

func (a *app) printDecisions(ctx context.Context, scope triage.Scope, since time.Time) error {
	found := false
	err := a.DB.Audit.EachDecision(ctx, since, func(e audit.Entry) error {
		if !isAuditEntryInScope(scope, e) {
			return nil
		}
		found = true
		if a.JSON {
			return a.PrintJSON(e)
		}
		_, err := fmt.Fprintln(a.Stdout, termtext.AuditEntry(e))
		return err
	})
	if err != nil || found {
		return err
	}
	a.DB.WarnOfTypos(ctx, typocheck.ForScope(scope))
	if !a.JSON {
		fmt.Fprintln(a.Stdout, "no decisions found")
	}
	return nil
}

// isAuditEntryInScope reports whether e belongs to scope s. Markers for dropped entries are always in scope, because
// the missing entries could belong to any operation.
func isAuditEntryInScope(s triage.Scope, e audit.Entry) bool {
	return e.Event == audit.EventDropped || s.Contains(dedupe.Key{Tenant: e.Tenant, Operation: e.Operation})
}
