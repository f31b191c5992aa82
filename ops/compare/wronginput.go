package compare

import (
	"fmt"
	"maps"
	"slices"

	"github.com/claimonce/claimonce/store"
)

// This file recognizes a comparison that was given the wrong operation, tenant, step or ID column.

// An idMismatch is a step whose only payment has another ID than its record. With the wrong ID column, every step is
// one, so they may not all fit in memory.
type idMismatch struct {
	Key              store.Key
	Step, RecordedID string
	Line             int32
}

// reportIDMismatches reports a payment with a step's key but a different ID as a duplicate. If none of the IDs match,
// however, the caller more likely specified the wrong ID column.
func (c *statementComparer) reportIDMismatches() (problems []string) {
	if c.idMismatches.count > 1 && c.idMatches == 0 {
		return []string{"the keys match but the IDs do not; specify the column with the IDs that steps return, " +
			"or omit the ID column and use exports that don't overlap"}
	}
	for _, m := range c.idMismatches.all() {
		s := stepWithStatementLines{Key: m.Key, Step: m.Step, ProviderID: m.RecordedID}
		c.addDiscrepancy(Duplicate, &s, []StatementLine{c.Lines[m.Line]})
	}
	return nil
}

// hasOnlyOutOfScopeDuplicates reports whether no line matches an in-scope record and at least one out-of-scope record
// appears to have been paid twice.
func (c *statementComparer) hasOnlyOutOfScopeDuplicates() bool {
	return len(c.bookedSteps) == 0 && len(c.outOfScopeDuplicates) > 0
}

// scopeTypoProblems reports an operation, tenant or step name that seems misspelled, which would make the comparison
// pass without checking anything. A day with no payments is not mistaken for a typo, because older records still
// contain the name.
func (c *statementComparer) scopeTypoProblems() []string {
	recorded := slices.Sorted(maps.Keys(c.recordedSteps))
	absent := slices.DeleteFunc(slices.Clone(c.Steps), func(step string) bool { return c.recordedSteps[step] })
	allNamed := !slices.ContainsFunc(recorded, func(step string) bool { return !includesStep(c.Steps, step) })
	switch {
	case len(recorded) == 0:
		return []string{"no record has a step to compare; check the operation, the tenant and the table"}
	// A name in Steps that appears in no record is probably a typo. However, if Steps also lists every recorded step,
	// assume that the extra name is a step that rarely runs.
	case len(absent) > 0 && !allNamed:
		return []string{fmt.Sprintf("no record has the steps %q; the records have %q", absent, recorded)}
	case len(c.skippedSteps) > 0:
		return []string{fmt.Sprintf("no statement line matches the steps %q; specify which steps call this provider",
			slices.Sorted(maps.Keys(c.skippedSteps)))}
	case c.hasOnlyOutOfScopeDuplicates():
		slices.Sort(c.outOfScopeDuplicates)
		return describeProblemLocations("no statement line belongs to this operation and tenant, "+
			"but other operations appear to have been paid twice; "+
			"compare those operations separately, and classify their lines here too", c.outOfScopeDuplicates)
	}
	return nil
}
