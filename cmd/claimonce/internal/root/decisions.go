package root

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
)

func (a *app) newListDecisionsCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "decisions", Short: "Show who decided what, when and why", Args: requireNoArgs,
		Long: `decisions shows the operators' entries in the audit table, oldest first.
If it finds no entries, it checks --operation and --tenant for typos, as list does.
Entries identify a key by its hash. To find the record, run "inspect hash:HASH --scan".

An "intended" entry is stored before each action. If the action writes a record, a second entry
shows the outcome of that write.

If the audit trail is a file, follow it with "tail -F" instead. Each entry is one line of JSON.`,
		Example: "  claimonce decisions --audit-table claimonce-audit --since 7d",
	}
	scope, since := triage.Scope{}, 24*time.Hour
	a.addScopeFlags(cmd, &scope)
	durationVar(cmd.Flags(), &since, "since", "how far to look back, as in 12h or 7d")
	cmd.RunE = a.withConnection(func(ctx context.Context, _ []string) error {
		if a.audit == nil {
			return a.noAuditTableError()
		}
		return a.printDecisions(ctx, scope, time.Now().Add(-since))
	})
	return cmd
}

func (a *app) printDecisions(ctx context.Context, scope triage.Scope, since time.Time) error {
	found := false
	err := a.audit.EachDecision(ctx, since, func(e audit.Entry) error {
		if !isAuditEntryInScope(scope, e) {
			return nil
		}
		found = true
		if a.asJSON {
			return a.printJSON(e)
		}
		_, err := fmt.Fprintln(a.stdout, formatAuditEntry(e))
		return err
	})
	if err != nil || found {
		return err
	}
	a.warnOfScopeTypos(ctx, typoCheckForScope(scope))
	if !a.asJSON {
		fmt.Fprintln(a.stdout, "no decisions found")
	}
	return nil
}

// isAuditEntryInScope reports whether e belongs to scope s. Markers for dropped entries are always in scope, because
// the missing entries could belong to any operation.
func isAuditEntryInScope(s triage.Scope, e audit.Entry) bool {
	return e.Event == audit.EventDropped || s.Contains(dedupe.Key{Tenant: e.Tenant, Operation: e.Operation})
}
