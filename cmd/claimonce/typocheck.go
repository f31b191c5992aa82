package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// A scopeTypoCheck looks for a record with the names that the operator typed. With a misspelled --operation or
// --tenant, a command finds nothing, which looks as if all were well. Operations and tenants are registered nowhere, so
// only the records can show a misspelling.
type scopeTypoCheck struct {
	operation string          // "" matches all
	tenants   map[string]bool // one of them is enough; nil matches all

	// An export saves these fields with its checkpoint.
	Found      bool          `json:"found"`
	Operations cappedNameSet `json:"operations"`
	Tenants    cappedNameSet `json:"tenants"` // only those of the operation
}

// typoCheckForScope checks a filter, in which an empty name matches everything.
func typoCheckForScope(s triage.Scope) scopeTypoCheck {
	c := scopeTypoCheck{operation: s.Operation, Found: s == triage.Scope{}}
	if s.Tenant != "" {
		c.tenants = map[string]bool{s.Tenant: true}
	}
	return c
}

// typoCheckForKeys checks the keys of one operation.
// An empty tenant matches only itself, so a forgotten --tenant shows.
func typoCheckForKeys(keys ...dedupe.Key) scopeTypoCheck {
	c := scopeTypoCheck{tenants: map[string]bool{}}
	for _, key := range keys {
		c.operation = key.Operation
		c.tenants[key.Tenant] = true
	}
	return c
}

func (c *scopeTypoCheck) collectNames(key dedupe.Key) {
	c.Operations.add(key.Operation)
	if c.operation == "" || c.operation == key.Operation {
		c.Tenants.add(key.Tenant)
		c.Found = c.Found || c.tenants == nil || c.tenants[key.Tenant]
	}
}

// describeTypo says which name no record had, or returns "".
// An empty table has no problem, because every name is new there.
func (c *scopeTypoCheck) describeTypo() string {
	switch {
	case c.Found || len(c.Operations) == 0:
		return ""
	case len(c.Tenants) == 0:
		return fmt.Sprintf("no record has the operation %q (found %s)", c.operation, c.Operations)
	}
	var wanted cappedNameSet
	for tenant := range c.tenants {
		wanted.add(tenant)
	}
	record := "record"
	if c.operation != "" {
		record += " of " + strconv.Quote(c.operation)
	}
	return fmt.Sprintf("no %s has the tenant %s (found %s)", record, wanted, c.Tenants)
}

// How many items a search for names reads. A rejection deserves more evidence than a warning.
const (
	firstSamplePageSize = 10 // A correct name is usually among the first records.
	sampleSizeToWarn    = 1000
	sampleSizeToReject  = 50_000
)

// sampleTableForScopeTypos reads up to limit items, and stops at a record with the names.
// Without one, it returns the problem.
func (a *app) sampleTableForScopeTypos(ctx context.Context, c scopeTypoCheck, limit int) (problem string, _ error) {
	q := store.Query{Full: true, Limit: firstSamplePageSize}
	for read := 0; !c.Found && read < limit; {
		page, err := engine.FromClient(a.client.Dedupe).List(ctx, q)
		if err != nil {
			return "", fmt.Errorf("cannot check --operation and --tenant: %w", err)
		}
		for _, rec := range page.Records {
			c.collectNames(rec.Key)
		}
		if page.NextCursor == "" {
			return c.describeTypo(), nil
		}
		read += page.Scanned
		q.Cursor = page.NextCursor
		q.Limit = min(read, limit-read, sampleSizeToWarn)
	}
	if c.describeTypo() == "" {
		return "", nil
	}
	return fmt.Sprintf("in a sample of %d items, %s", limit, c.describeTypo()), nil
}

// warnOfScopeTypos is for a command that has found nothing. It only warns, because a sample can miss a rare name.
func (a *app) warnOfScopeTypos(ctx context.Context, c scopeTypoCheck) {
	switch problem, err := a.sampleTableForScopeTypos(ctx, c, sampleSizeToWarn); {
	case err != nil:
		fmt.Fprintln(a.stderr, "warning:", err)
	case problem != "":
		fmt.Fprintf(a.stderr, "warning: %s; check the spelling\n", problem)
	}
}

// A cappedNameSet keeps the first names in alphabetical order, because a table may have millions of tenants.
type cappedNameSet []string

const maxNamesShown = 20

func (s *cappedNameSet) add(name string) {
	if i, known := slices.BinarySearch(*s, name); !known {
		all := slices.Insert(*s, i, name)
		*s = all[:min(len(all), maxNamesShown+1)] // The extra name shows that there are more.
	}
}

// String quotes the names, so that a stray space is visible.
func (s cappedNameSet) String() string {
	if len(s) == 0 {
		return "none"
	}
	quoted := make([]string, len(s))
	for i, name := range s {
		quoted[i] = strconv.Quote(name)
	}
	if len(s) > maxNamesShown {
		quoted[maxNamesShown] = "and more"
	}
	return strings.Join(quoted, ", ")
}
