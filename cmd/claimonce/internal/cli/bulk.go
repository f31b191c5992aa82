package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/keylist"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/termtext"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/textfile"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
)

// DefaultBulkRate is in decisions per second. Each costs three writes, on top of the workers' traffic.
const DefaultBulkRate = 50

// DefaultAuditedRate is in keys or dead letters per second. Each adds an audit entry to the single DynamoDB partition
// that holds all operator decisions, so a faster command could cause other operators' writes to be throttled.
const DefaultAuditedRate = 300

// ReadsPerWrite is the ratio of the read rate to the write rate.
const ReadsPerWrite = 10

// PreviewRowsPerBlock bounds the memory of a long preview, because aligning columns requires buffering their rows.
const PreviewRowsPerBlock = 1000

// ErrNoKeys means that a key list is empty.
var ErrNoKeys = errors.New("no keys")

// ReadKeys reads the key list for import or another command that acts on many keys.
func (t *Terminal) ReadKeys(file string, s triage.Scope) ([]dedupe.Key, error) {
	entries, err := t.ReadKeyList(file, s)
	switch {
	case err != nil:
		return nil, err
	case len(entries) == 0: // The command that wrote the file may have failed, so don't report success.
		return nil, exit.Usagef("%s has %w; check whether the command that wrote the file failed", file, ErrNoKeys)
	case slices.ContainsFunc(entries, func(e keylist.Entry) bool { return len(e.Steps) > 0 }):
		return nil, exit.Usagef("%s lists steps, so it is an input for compare --keys; "+
			"use the output of compare instead", file)
	}
	keys := make([]dedupe.Key, len(entries))
	for i, e := range entries {
		keys[i] = e.Key
	}
	return keys, nil
}

// ReadKeyList is like [Terminal.ReadKeys], but also accepts a list that is empty or has steps.
func (t *Terminal) ReadKeyList(file string, s triage.Scope) (entries []keylist.Entry, _ error) {
	opts := keylist.Options{Operation: s.Operation, Tenant: s.Tenant}
	err := textfile.Read(t.Stdin, file, textfile.MaxKeyListBytes, func(r io.Reader) (err error) {
		entries, err = keylist.Parse(r, opts)
		return err
	})
	if errors.Is(err, textfile.ErrTooLarge) {
		err = fmt.Errorf("%w. If it is, split the list, and run the command for each part", err)
	}
	if err != nil {
		return nil, fmt.Errorf("reading the keys in %s: %w", file, err)
	}
	return entries, nil
}

// ConfirmPlan follows the preview of a bulk command that plans to change the given number of items. It asks for
// confirmation and opens the audit trail, unless nothing is planned or the operator asked only for a preview.
func (s *Session) ConfirmPlan(ctx context.Context, f *ConfirmFlags, planned int, noun, verb string) error {
	switch {
	case planned == 0:
		return nil
	case f.PreviewOnly():
		s.SuggestApply()
		return nil
	}
	if ok, err := s.Confirm(ctx, f, termtext.Pluralize(planned, noun)+" to "+verb+". This cannot be undone."); !ok {
		return err
	}
	return s.DB.EnableAuditedWrites(ctx)
}
