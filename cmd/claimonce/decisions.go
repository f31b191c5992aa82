package main

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/operator"
)

func (a *app) decisions() *cobra.Command {
	cmd := &cobra.Command{
		Use: "decisions", Short: "Show who decided what, when and why", Args: noKey,
		Long: `decisions shows the operators' entries in the audit table, the oldest first. It costs one query.

An "intended" entry is stored before each action. If the action writes a record, a second entry
shows how the write ended.`,
		Example: "  claimonce decisions --audit-table claimonce-audit --since 7d",
	}
	scope, since := operator.Scope{}, 24*time.Hour
	a.scopeFlags(cmd, &scope)
	durationVar(cmd.Flags(), &since, "since", "how far to look back, as in 12h or 7d")
	cmd.RunE = a.connected(func(ctx context.Context, _ []string) error {
		if a.audit == nil {
			return errNoAuditTable
		}
		entries, err := a.audit.Decisions(ctx, time.Now().Add(-since))
		entries = slices.DeleteFunc(entries, func(e audit.Entry) bool { return !inScope(scope, e) })
		switch {
		case err != nil:
			return err
		case a.asJSON:
			return printEach(a, entries, func(e audit.Entry) audit.Entry { return e })
		case len(entries) == 0:
			fmt.Fprintln(a.out, "no decisions found")
		}
		for _, e := range entries {
			fmt.Fprintln(a.out, entryLine(e))
		}
		return nil
	})
	return cmd
}

// inScope includes the markers of dropped entries, which may belong to any operation.
func inScope(s operator.Scope, e audit.Entry) bool {
	return e.Event == audit.EventDropped || s.Has(dedupe.Key{Tenant: e.Tenant, Operation: e.Operation})
}

func entryLine(e audit.Entry) string {
	words := []string{e.Time.UTC().Format(time.DateTime), e.Tenant, e.Operation, e.KeyHash, e.Event}
	if e.Event == audit.EventDropped {
		words = append(words, fmt.Sprintf("%d entries are missing here", e.Dropped))
	}
	if e.From != e.To {
		words = append(words, e.From+" → "+e.To)
	}
	if e.Outcome == decision.OutcomeIntended {
		words = append(words, decision.OutcomeIntended)
	}
	if e.Answer != "" {
		words = append(words, "step "+e.Step+": "+e.Answer, e.ProviderID)
	}
	words = append(words, e.Notes...)
	words = append(words, e.Caller)
	if e.Operator != "" {
		words = append(words, "by "+e.Operator+":", e.Reason)
	}
	if e.Error != "" {
		words = append(words, "ERROR "+e.Error)
	}
	return sanitize(strings.Join(slices.DeleteFunc(words, func(w string) bool { return w == "" }), "  "))
}
