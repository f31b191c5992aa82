package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// Commands can change records only if there is an audit trail to log who did what and why. This file opens the trail,
// which is a table or (on emulators only) a local file.

// AddActorFlags adds the flags for a command that writes audit entries. If reasonHelp is empty, --reason is omitted.
func (d *Database) AddActorFlags(cmd *cobra.Command, by *triage.Actor, reasonHelp string) {
	f := cmd.Flags()
	if reasonHelp != "" {
		f.StringVar(&by.Reason, "reason", "", reasonHelp)
	}
	f.StringVar(&by.Name, "by", cmp.Or(d.env.Getenv("CLAIMONCE_OPERATOR"), d.env.CurrentUser()),
		"your `name` in the audit trail (default $CLAIMONCE_OPERATOR, or user@host)")
	f.Lookup("by").DefValue = "" // Hide the default so that the help text is the same on every machine.
	f.StringVar(&d.auditFile, "audit-file", d.env.Getenv("CLAIMONCE_AUDIT_FILE"),
		"`path` of the audit trail, for emulators only (default $CLAIMONCE_AUDIT_FILE)")
}

// NoAuditTableError returns the error of a command that needs an audit table but has none.
func (d *Database) NoAuditTableError() error {
	return fmt.Errorf("an audit table is required: set --audit-table or CLAIMONCE_AUDIT_TABLE. To create one: %s",
		d.term.CommandLine("table", "create", "--audit-table", "NAME"))
}

// EnableAuditedWrites opens the audit trail and attaches it to the client, which is read-only until then.
func (d *Database) EnableAuditedWrites(ctx context.Context) (err error) {
	trail := callerIdentityAuditSink{Sink: d.Audit}
	switch {
	case d.Audit != nil:
		err = d.Audit.Check(ctx)
	case d.callerIdentity != nil:
		return exit.Usagef("%w", d.NoAuditTableError())
	default:
		trail.Sink, err = d.openAuditFile()
	}
	if err == nil && d.callerIdentity != nil {
		trail.caller, err = d.callerIdentity(ctx)
	}
	if ctx.Err() != nil {
		return fmt.Errorf("interrupted before any change: %w", context.Cause(ctx))
	}
	if err != nil {
		return fmt.Errorf("nothing was changed, because the audit trail cannot be opened: %w", err)
	}
	d.Client.AuditSink = trail
	return nil
}

func (d *Database) openAuditFile() (audit.Sink, error) {
	path := d.auditFile
	if path == "" {
		stateDir := d.env.Getenv("XDG_STATE_HOME")
		if home := d.env.Getenv("HOME"); stateDir == "" && home != "" {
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
		d.cleanups = append(d.cleanups, func() { _ = file.Close() }) // Every entry is already on disk.
	}
	return file, err
}

// AuditTableWideChange writes a single audit entry for a command that affects the whole table.
func (d *Database) AuditTableWideChange(ctx context.Context, by triage.Actor, command string) error {
	if err := d.EnableAuditedWrites(ctx); err != nil {
		return err
	}
	return d.Client.WriteIntentAuditEntry(ctx, by, command,
		store.Record{Key: dedupe.Key{Operation: "table " + d.Table}})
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
