// Package typocheck detects a misspelled operation or tenant by comparing it with the names in the records.
package typocheck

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

// A Check looks for a record that matches the operation and tenant that the operator typed. With a misspelled
// --operation or --tenant, a command finds nothing, which wrongly suggests that all is well. There is no registry of
// operations or tenants, so the records are the only way to detect a typo.
type Check struct {
	operation string          // "" matches any operation
	tenants   map[string]bool // a record must match one of these; nil matches any tenant

	// The export command saves these fields in its checkpoint.
	Found      bool    `json:"found"`
	Operations NameSet `json:"operations"`
	Tenants    NameSet `json:"tenants"` // tenants seen in records of the requested operation
}

// ForScope returns a check for the filter s, in which an empty name matches everything.
func ForScope(s triage.Scope) Check {
	c := Check{operation: s.Operation, Found: s == triage.Scope{}}
	if s.Tenant != "" {
		c.tenants = map[string]bool{s.Tenant: true}
	}
	return c
}

// ForKeys returns a check for keys, which must belong to one operation. An empty tenant matches only records
// without a tenant, so that a forgotten --tenant is detected.
func ForKeys(keys ...dedupe.Key) Check {
	c := Check{tenants: map[string]bool{}}
	for _, key := range keys {
		c.operation = key.Operation
		c.tenants[key.Tenant] = true
	}
	return c
}

// CollectNames notes the operation and tenant of a record.
func (c *Check) CollectNames(key dedupe.Key) {
	c.Operations.Add(key.Operation)
	if c.operation == "" || c.operation == key.Operation {
		c.Tenants.Add(key.Tenant)
		c.Found = c.Found || c.tenants == nil || c.tenants[key.Tenant]
	}
}

// DescribeTypo describes the name that matched no record. It returns "" if there was a match, or if the table is empty
// and so has no names to compare against.
func (c *Check) DescribeTypo() string {
	switch {
	case c.Found || len(c.Operations) == 0:
		return ""
	case len(c.Tenants) == 0:
		return fmt.Sprintf("no record has the operation %q (found %s)", c.operation, c.Operations)
	}
	var wanted NameSet
	for tenant := range c.tenants {
		wanted.Add(tenant)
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
	SampleSizeToWarn    = 1000
	SampleSizeToReject  = 50_000
)

// Sample reads up to limit items, stopping as soon as a record matches c. If none matches, it returns
// a description of the likely typo.
func Sample(ctx context.Context, client *dedupe.Client, c Check, limit int) (problem string, _ error) {
	q := store.Query{Full: true, Limit: firstSamplePageSize}
	for scanned := 0; !c.Found && scanned < limit; {
		page, err := engine.FromClient(client).List(ctx, q)
		if err != nil {
			return "", fmt.Errorf("cannot check --operation and --tenant: %w", err)
		}
		for _, rec := range page.Records {
			c.CollectNames(rec.Key)
		}
		if page.NextCursor == "" {
			return c.DescribeTypo(), nil
		}
		scanned += page.Scanned
		q.Cursor = page.NextCursor
		q.Limit = min(scanned, limit-scanned, SampleSizeToWarn)
	}
	if c.DescribeTypo() == "" {
		return "", nil
	}
	return fmt.Sprintf("in a sample of %d items, %s", limit, c.DescribeTypo()), nil
}

// A NameSet is a sorted set that keeps only the first few names, because a table may have millions of tenants.
type NameSet []string

const maxNamesShown = 20

// Add adds a name to the set.
func (s *NameSet) Add(name string) {
	if i, found := slices.BinarySearch(*s, name); !found {
		names := slices.Insert(*s, i, name)
		*s = names[:min(len(names), maxNamesShown+1)] // Keep one extra name so that String knows to add "and more".
	}
}

// String quotes the names, so that a stray space is visible.
func (s NameSet) String() string {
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
