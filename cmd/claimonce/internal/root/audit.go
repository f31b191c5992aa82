package root

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// Commands can change records only if there is an audit trail to log who did what and why. This file opens the trail,
// which is a table or (on emulators only) a local file. It also implements the decisions command, which prints the
// audit entries made by operators.

// addActorFlags adds the flags for a command that writes audit entries. If reasonHelp is empty, --reason is omitted.
func (a *app) addActorFlags(cmd *cobra.Command, by *triage.Actor, reasonHelp string) {
	f := cmd.Flags()
	if reasonHelp != "" {
		f.StringVar(&by.Reason, "reason", "", reasonHelp)
	}
	f.StringVar(&by.Name, "by", cmp.Or(a.getenv("CLAIMONCE_OPERATOR"), a.currentUser()),
		"your `name` in the audit trail (default $CLAIMONCE_OPERATOR, or user@host)")
	f.Lookup("by").DefValue = "" // Hide the default so that the help text is the same on every machine.
	f.StringVar(&a.auditFile, "audit-file", a.getenv("CLAIMONCE_AUDIT_FILE"),
		"`path` of the audit trail, for emulators only (default $CLAIMONCE_AUDIT_FILE)")
}

func (a *app) noAuditTableError() error {
	return fmt.Errorf("an audit table is required: set --audit-table or CLAIMONCE_AUDIT_TABLE. To create one: %s",
		a.commandLine("table", "create", "--audit-table", "NAME"))
}

// enableAuditedWrites opens the audit trail and attaches it to the client, which is read-only until then.
func (a *app) enableAuditedWrites(ctx context.Context) (err error) {
	trail := callerIdentityAuditSink{Sink: a.audit}
	switch {
	case a.audit != nil:
		err = a.audit.Check(ctx)
	case a.callerIdentity != nil:
		return usageErrorf("%w", a.noAuditTableError())
	default:
		trail.Sink, err = a.openAuditFile()
	}
	if err == nil && a.callerIdentity != nil {
		trail.caller, err = a.callerIdentity(ctx)
	}
	if ctx.Err() != nil {
		return fmt.Errorf("interrupted before any change: %w", context.Cause(ctx))
	}
	if err != nil {
		return fmt.Errorf("nothing was changed, because the audit trail cannot be opened: %w", err)
	}
	a.client.AuditSink = trail
	return nil
}

func (a *app) openAuditFile() (audit.Sink, error) {
	path := a.auditFile
	if path == "" {
		stateDir := a.getenv("XDG_STATE_HOME")
		if home := a.getenv("HOME"); stateDir == "" && home != "" {
			stateDir = filepath.Join(home, ".local", "state")
		}
		if stateDir == "" {
			return nil, errors.New("set --audit-table or --audit-file")
		}
		path = filepath.Join(stateDir, "claimonce", "audit.jsonl")
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return nil, err
		}
	}
	file, err := audit.OpenFile(path)
	if err == nil {
		a.cleanups = append(a.cleanups, func() { _ = file.Close() }) // Every entry is already on disk.
	}
	return file, err
}

// auditTableWideChange writes a single audit entry for a command that affects the whole table.
func (a *app) auditTableWideChange(ctx context.Context, by triage.Actor, command string) error {
	if err := a.enableAuditedWrites(ctx); err != nil {
		return err
	}
	return a.client.WriteIntentAuditEntry(ctx, by, command,
		store.Record{Key: dedupe.Key{Operation: "table " + a.table}})
}

// A callerIdentityAuditSink adds the caller's identity to each entry, because --by accepts any name. This helps catch
// mistakes but is not proof of identity: the operator controls this process and could point it at a fake STS endpoint.
type callerIdentityAuditSink struct {
	audit.Sink

	caller string
}

// Append implements [audit.Sink].
func (s callerIdentityAuditSink) Append(ctx context.Context, entries []audit.Entry) error {
	entries = slices.Clone(entries)
	for i := range entries {
		entries[i].Caller = s.caller
	}
	return s.Sink.Append(ctx, entries)
}

// whoami returns user@host.
func whoami() string {
	name := "unknown"
	if u, err := user.Current(); err == nil {
		name = u.Username
	}
	host, _ := os.Hostname()
	return name + "@" + cmp.Or(host, "unknown")
}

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

// formatAuditEntry formats e as one line. The "worker:" label comes before all free-form fields, because a worker can
// write anything into them and could otherwise make its entry look like an operator's.
func formatAuditEntry(e audit.Entry) string {
	fields := []string{e.Time.UTC().Format(time.DateTime)}
	switch {
	case e.Operator == "":
		fields = append(fields, "worker:")
	case e.IsUnverified():
		fields = append(fields, "unverified:")
	}
	fields = append(fields, e.Tenant, e.Operation, e.KeyHash, e.Event)
	if e.Event == audit.EventDropped {
		fields = append(fields, fmt.Sprintf("%d entries are missing here", e.Dropped))
	}
	if e.From != e.To {
		fields = append(fields, e.From+" → "+e.To)
	}
	if e.Operator != "" && e.Outcome == triage.OutcomeIntended {
		fields = append(fields, triage.OutcomeIntended)
	}
	if e.Operator != "" && e.Resolution != "" {
		fields = append(fields, "step "+e.Step+": "+e.Resolution, e.ProviderID)
	}
	fields = append(fields, e.Incidents...)
	if e.Operator != "" {
		fields = append(fields, e.Caller, "by "+e.Operator+":", e.Reason)
	}
	if e.Error != "" {
		fields = append(fields, "ERROR "+e.Error)
	}
	return sanitizeForTerminal(strings.Join(slices.DeleteFunc(fields, func(f string) bool { return f == "" }), "  "))
}
