package compare

import (
	"context"
	"maps"
	"slices"

	"github.com/claimonce/claimonce/store"
)

// Some records no longer show all their steps and keys: failures and retries drop steps, and an imported record never
// had any. This file derives the keys that they probably used, so that their payments don't appear to have no record.

// A partialHistoryRecord is a record that may no longer list all the steps or keys that it used. Its statement lines
// are matched after the scan. Every failed or imported operation can be one, so those without lines spill to disk.
type partialHistoryRecord struct {
	Key                  store.Key
	AmountLabel          string
	Generation, KeyEpoch int                       // see keyEpochAndGeneration
	ExpectedIfUnrecorded expectedStepOutcome       // expected outcome of any step that the record does not list
	Steps                []*stepWithStatementLines // the record's steps and their matching lines
}

func (r *partialHistoryRecord) hasLines() bool {
	return slices.ContainsFunc(r.Steps, func(s *stepWithStatementLines) bool { return len(s.lines) > 0 })
}

func (c *statementComparer) addPartialHistoryRecord(r *partialHistoryRecord) {
	for _, s := range r.Steps {
		s.notInStatement = false // The keys that it may have used have yet to be searched for.
	}
	if r.hasLines() {
		c.incomplete = append(c.incomplete, r)
	} else {
		c.spilledRecords.add(r)
	}
}

// matchPartialHistoryRecords finds the statement lines for every partialHistoryRecord and then submits its steps for
// comparison. Deriving keys is expensive, so it moves on to the next range of counters only if some line with a key is
// still unmatched. It never stops partway through a range, because a line that is already matched may also contain the
// key of a later record.
func (c *statementComparer) matchPartialHistoryRecords(ctx context.Context) error {
	names := slices.Sorted(maps.Keys(c.stepNames))
	moved := map[int]bool{} // indexes of the records moved from c.spilledRecords to c.incomplete
	for _, search := range keySearchRanges() {
		if c.index.unmatchedKeyLines == 0 {
			break
		}
		for _, r := range c.incomplete {
			c.matchLinesByGuessedKeys(r, names, search)
		}
		for i, r := range c.spilledRecords.all() {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if moved[i] {
				continue
			}
			c.matchLinesByGuessedKeys(r, names, search)
			if r.hasLines() {
				moved[i] = true
				c.incomplete = append(c.incomplete, r)
			}
		}
	}
	// Two steps may match the same line, so defer these steps until finish can compare them in a deterministic order.
	for _, r := range c.incomplete {
		c.deferredSteps = append(c.deferredSteps, r.Steps...)
	}
	c.incomplete = nil // Only their steps are needed from here on.
	for i, r := range c.spilledRecords.all() {
		if !moved[i] {
			c.compareUnambiguousSteps(r.Steps)
		}
	}
	return nil
}

// matchLinesByGuessedKeys searches for keys that a record may have used but does not list. It tries step names seen in
// other records, and also higher counter values, because restoring a backup may have rolled back the record's counters.
func (c *statementComparer) matchLinesByGuessedKeys(r *partialHistoryRecord, names []string, search keySearchRange) {
	maxCounters := keyEpochAndGeneration{generation: r.Generation, keyEpoch: r.KeyEpoch}
	for _, s := range r.Steps {
		s.lines = append(s.lines, c.index.matchKeys(r.Key, s.Step, maxCounters, search)...)
	}
	for _, step := range names {
		if slices.ContainsFunc(r.Steps, func(s *stepWithStatementLines) bool { return s.Step == step }) {
			continue
		}
		if lines := c.index.matchKeys(r.Key, step, maxCounters, search); len(lines) > 0 {
			// No payment ID was stored, so attribute every paid line with this key to this step. That keeps a line that
			// also mentions another step's key from being mistaken for a duplicate payment of that step.
			c.index.markLinesOfRecordedPayment(lines, "")
			r.Steps = append(r.Steps, &stepWithStatementLines{
				Key: r.Key, Step: step, AmountLabel: r.AmountLabel, Expected: r.ExpectedIfUnrecorded, lines: lines,
			})
		}
	}
}
