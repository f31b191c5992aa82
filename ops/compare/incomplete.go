package compare

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/claimonce/claimonce/store"
)

// Run matches the lines of a provider's statement to steps by the idempotency key that each step sent. Some records no
// longer show all their steps and keys: failures and retries drop steps, and an imported record never had any. Without
// special handling, their payments would appear to have no record.
//
// A step's key is derived from the operation's key, the step's name, and counters that are incremented when the key is
// rotated (keyEpochAndGeneration). The code in this file recomputes the likely keys and searches the statement for
// them.

// A partialHistoryRecord is a record that may no longer list all the steps or keys that it used. Its statement lines
// are matched after the scan.
type partialHistoryRecord struct {
	key                  store.Key
	amountLabel          string
	maxCounters          keyEpochAndGeneration
	expectedIfUnrecorded expectedStepOutcome       // expected outcome of any step that the record does not list
	steps                []*stepWithStatementLines // the record's steps and their matching lines
}

func (r *partialHistoryRecord) hasLines() bool {
	return slices.ContainsFunc(r.steps, func(s *stepWithStatementLines) bool { return len(s.lines) > 0 })
}

// A diskSpilledRecord is the on-disk form of a partialHistoryRecord that has not matched any line. Every failed or
// imported operation in the table can produce one, so they may not all fit in memory.
type diskSpilledRecord struct {
	Key                  store.Key
	AmountLabel          string
	Generation, KeyEpoch int
	ExpectedIfUnrecorded expectedStepOutcome
	Effects              []diskSpilledStep
}

type diskSpilledStep struct {
	Step, ProviderID                   string
	Expected                           expectedStepOutcome
	Retried                            bool
	StartedAt, EndedAt, FirstAttemptAt time.Time
}

func (c *statementComparer) addPartialHistoryRecord(r *partialHistoryRecord) {
	if r.hasLines() {
		c.incomplete = append(c.incomplete, r)
		return
	}
	spilled := diskSpilledRecord{
		Key: r.key, Generation: r.maxCounters.generation, KeyEpoch: r.maxCounters.keyEpoch,
		ExpectedIfUnrecorded: r.expectedIfUnrecorded, AmountLabel: r.amountLabel,
	}
	for _, s := range r.steps {
		spilled.Effects = append(spilled.Effects, diskSpilledStep{
			s.step, s.providerID, s.expected, s.retried, s.startedAt, s.endedAt, s.firstAttemptAt,
		})
	}
	c.spilledRecords.add(spilled)
}

func (s diskSpilledRecord) toPartialHistoryRecord() *partialHistoryRecord {
	r := &partialHistoryRecord{
		key: s.Key, maxCounters: keyEpochAndGeneration{generation: s.Generation, keyEpoch: s.KeyEpoch},
		expectedIfUnrecorded: s.ExpectedIfUnrecorded, amountLabel: s.AmountLabel,
	}
	for _, step := range s.Effects {
		r.steps = append(r.steps, &stepWithStatementLines{
			key: s.Key, step: step.Step, providerID: step.ProviderID, expected: step.Expected, retried: step.Retried,
			startedAt: step.StartedAt, endedAt: step.EndedAt, firstAttemptAt: step.FirstAttemptAt,
			amountLabel: s.AmountLabel,
		})
	}
	return r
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
		for i, s := range c.spilledRecords.all() {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if moved[i] {
				continue
			}
			r := s.toPartialHistoryRecord()
			c.matchLinesByGuessedKeys(r, names, search)
			if r.hasLines() {
				moved[i] = true
				c.incomplete = append(c.incomplete, r)
			}
		}
	}
	// Two steps may match the same line, so defer these steps until finish can compare them in a deterministic order.
	for _, r := range c.incomplete {
		c.deferredSteps = append(c.deferredSteps, r.steps...)
	}
	c.incomplete = nil // Only their steps are needed from here on.
	for i, s := range c.spilledRecords.all() {
		if !moved[i] {
			c.compareUnambiguousSteps(s.toPartialHistoryRecord().steps)
		}
	}
	return nil
}

// matchLinesByGuessedKeys searches for keys that a record may have used but does not list. It tries step names seen in
// other records, and also higher counter values, because restoring a backup may have rolled back the record's counters.
func (c *statementComparer) matchLinesByGuessedKeys(r *partialHistoryRecord, names []string, search keySearchRange) {
	for _, s := range r.steps {
		s.lines = append(s.lines, c.index.matchKeys(r.key, s.step, r.maxCounters, search)...)
	}
	for _, step := range names {
		if slices.ContainsFunc(r.steps, func(s *stepWithStatementLines) bool { return s.step == step }) {
			continue
		}
		if lines := c.index.matchKeys(r.key, step, r.maxCounters, search); len(lines) > 0 {
			// No payment ID was stored, so attribute every paid line with this key to this step. That keeps a line that
			// also mentions another step's key from being mistaken for a duplicate payment of that step.
			c.index.markLinesOfRecordedPayment(lines, "")
			r.steps = append(r.steps, &stepWithStatementLines{
				key: r.key, step: step, amountLabel: r.amountLabel, expected: r.expectedIfUnrecorded, lines: lines,
			})
		}
	}
}
