package root

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
)

// defaultImportRate is in keys per second. Each key adds an audit entry to the single DynamoDB partition that holds all
// operator decisions, so a faster import could cause other operators' writes to be throttled.
const defaultImportRate = 300

// readsPerWrite is the ratio of the read rate to the write rate.
const readsPerWrite = 10

// previewRowsPerBlock bounds the memory of a long preview, because aligning columns requires buffering their rows.
const previewRowsPerBlock = 1000

var errNoKeys = errors.New("no keys")

// readKeys reads the key list for import or another command that acts on many keys.
func (a *app) readKeys(file string, s triage.Scope) ([]dedupe.Key, error) {
	entries, err := a.readKeyList(file, s)
	switch {
	case err != nil:
		return nil, err
	case len(entries) == 0: // The command that wrote the file may have failed, so don't report success.
		return nil, usageErrorf("%s has %w; check whether the command that wrote the file failed", file, errNoKeys)
	case slices.ContainsFunc(entries, func(e keyListEntry) bool { return len(e.Steps) > 0 }):
		return nil, usageErrorf("%s lists steps, so it is an input for compare --keys; "+
			"use the output of compare instead", file)
	}
	keys := make([]dedupe.Key, len(entries))
	for i, e := range entries {
		keys[i] = e.Key
	}
	return keys, nil
}

func (a *app) readKeyList(file string, s triage.Scope) (entries []keyListEntry, _ error) {
	opts := keyListOptions{Operation: s.Operation, Tenant: s.Tenant}
	err := a.readText(file, maxKeyListBytes, func(r io.Reader) (err error) {
		entries, err = parseKeyList(r, opts)
		return err
	})
	if errors.Is(err, errTooLarge) {
		err = fmt.Errorf("%w. If it is, split the list, and run the command for each part", err)
	}
	if err != nil {
		return nil, fmt.Errorf("reading the keys in %s: %w", file, err)
	}
	return entries, nil
}

// confirmPlan follows the preview of a bulk command that plans to change the given number of items. It asks for
// confirmation and opens the audit trail, unless nothing is planned or the operator asked only for a preview.
func (a *app) confirmPlan(ctx context.Context, f *confirmFlags, planned int, noun, verb string) error {
	switch {
	case planned == 0:
		return nil
	case f.previewOnly():
		a.suggestApply()
		return nil
	}
	if ok, err := f.confirmed(ctx, a, pluralize(planned, noun)+" to "+verb+". This cannot be undone."); !ok {
		return err
	}
	return a.enableAuditedWrites(ctx)
}
