package root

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

// A scopeTypoCheck looks for a record that matches the operation and tenant that the operator typed. With a misspelled
// --operation or --tenant, a command finds nothing, which wrongly suggests that all is well. There is no registry of
// operations or tenants, so the records are the only way to detect a typo.
type scopeTypoCheck struct {
	operation string          // "" matches any operation
	tenants   map[string]bool // a record must match one of these; nil matches any tenant

	// The export command saves these fields in its checkpoint.
	Found      bool          `json:"found"`
	Operations cappedNameSet `json:"operations"`
	Tenants    cappedNameSet `json:"tenants"` // tenants seen in records of the requested operation
}

// typoCheckForScope returns a check for the filter s, in which an empty name matches everything.
func typoCheckForScope(s triage.Scope) scopeTypoCheck {
	c := scopeTypoCheck{operation: s.Operation, Found: s == triage.Scope{}}
	if s.Tenant != "" {
		c.tenants = map[string]bool{s.Tenant: true}
	}
	return c
}

// typoCheckForKeys returns a check for keys, which must belong to one operation. An empty tenant matches only records
// without a tenant, so that a forgotten --tenant is detected.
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

// describeTypo describes the name that matched no record. It returns "" if there was a match, or if the table is empty
// and so has no names to compare against.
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
	subject := "record"
	if c.operation != "" {
		subject += " of " + strconv.Quote(c.operation)
	}
	return fmt.Sprintf("no %s has the tenant %s (found %s)", subject, wanted, c.Tenants)
}

// Sample sizes for the typo check, in items. Rejecting a command requires a larger sample than printing a warning.
const (
	firstSamplePageSize = 10 // A correct name is usually among the first records.
	sampleSizeToWarn    = 1000
	sampleSizeToReject  = 50_000
)

// sampleTableForScopeTypos reads up to limit items, stopping as soon as a record matches c. If none matches, it returns
// a description of the likely typo.
func (a *app) sampleTableForScopeTypos(ctx context.Context, c scopeTypoCheck, limit int) (problem string, _ error) {
	q := store.Query{Full: true, Limit: firstSamplePageSize}
	for scanned := 0; !c.Found && scanned < limit; {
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
		scanned += page.Scanned
		q.Cursor = page.NextCursor
		q.Limit = min(scanned, limit-scanned, sampleSizeToWarn)
	}
	if c.describeTypo() == "" {
		return "", nil
	}
	return fmt.Sprintf("in a sample of %d items, %s", limit, c.describeTypo()), nil
}

// A cappedNameSet is a sorted set that keeps only the first few names, because a table may have millions of tenants.
type cappedNameSet []string

const maxNamesShown = 20

func (s *cappedNameSet) add(name string) {
	if i, found := slices.BinarySearch(*s, name); !found {
		names := slices.Insert(*s, i, name)
		*s = names[:min(len(names), maxNamesShown+1)] // Keep one extra name so that String knows to add "and more".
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
