package root

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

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
