package compare

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/claimonce/claimonce/store"
)

// Run matches the lines of a provider's statement to steps by the idempotency key that each step sent. Some records no
// longer show all their steps and keys: failures and retries drop steps, and an imported record never had any. Their
// payments would seem to have no record.
//
// A step's key is derived from the operation's key, the step's name, and counters that rise when the key is rotated
// (keyEpochAndGeneration). So this file derives the likely keys again, and looks for them in the statement.

// A partialHistoryRecord may have had steps or keys that it no longer shows. Its lines are searched for after the scan.
type partialHistoryRecord struct {
	key                  store.Key
	maxCounters          keyEpochAndGeneration
	expectedIfUnrecorded expectedStepOutcome       // whether a step that it does not show may have paid
	effects              []*stepWithStatementLines // of its recorded steps
}

func (r *partialHistoryRecord) hasLines() bool {
	return slices.ContainsFunc(r.effects, func(e *stepWithStatementLines) bool { return len(e.lines) > 0 })
}

// A diskSpilledRecord is a partialHistoryRecord that has matched no line, in the form for a temporary file. Each failed
// or imported operation in the table leaves one, so they may not fit in memory.
type diskSpilledRecord struct {
	Key                  store.Key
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

func (c *statementComparer) addPartialHistoryRecord(v *partialHistoryRecord) {
	if v.hasLines() {
		c.incomplete = append(c.incomplete, v)
		return
	}
	s := diskSpilledRecord{
		Key: v.key, Generation: v.maxCounters.generation, KeyEpoch: v.maxCounters.keyEpoch,
		ExpectedIfUnrecorded: v.expectedIfUnrecorded,
	}
	for _, e := range v.effects {
		s.Effects = append(s.Effects, diskSpilledStep{
			e.step, e.providerID, e.expected, e.retried, e.startedAt, e.endedAt, e.firstAttemptAt,
		})
	}
	c.spooledRecords.add(s)
}

func (s diskSpilledRecord) toPartialHistoryRecord() *partialHistoryRecord {
	v := &partialHistoryRecord{
		key: s.Key, maxCounters: keyEpochAndGeneration{generation: s.Generation, keyEpoch: s.KeyEpoch},
		expectedIfUnrecorded: s.ExpectedIfUnrecorded,
	}
	for _, e := range s.Effects {
		v.effects = append(v.effects, &stepWithStatementLines{
			key: s.Key, step: e.Step, providerID: e.ProviderID, expected: e.Expected, retried: e.Retried,
			startedAt: e.StartedAt, endedAt: e.EndedAt, firstAttemptAt: e.FirstAttemptAt,
		})
	}
	return v
}

// matchPartialHistoryRecords looks for the lines of all incomplete records, and then passes their steps on to be
// compared. Deriving keys is costly, so it tries a further range of counters only while a line with a key is unmatched.
// It never stops within a range, because a matched line may also carry the key of a later record.
func (c *statementComparer) matchPartialHistoryRecords(ctx context.Context) error {
	names := slices.Sorted(maps.Keys(c.stepNames))
	moved := map[int]bool{} // from c.spooledRecords to c.incomplete
	for _, keys := range keySearchRanges() {
		if c.index.unmatchedKeyLines == 0 {
			break
		}
		for _, v := range c.incomplete {
			c.matchLinesByGuessedKeys(v, names, keys)
		}
		for i, s := range c.spooledRecords.all() {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if moved[i] {
				continue
			}
			v := s.toPartialHistoryRecord()
			c.matchLinesByGuessedKeys(v, names, keys)
			if v.hasLines() {
				moved[i] = true
				c.incomplete = append(c.incomplete, v)
			}
		}
	}
	// Two steps may compete for one line, so the caller compares deferredSteps last, in a fixed order.
	for _, v := range c.incomplete {
		c.deferredSteps = append(c.deferredSteps, v.effects...)
	}
	for i, s := range c.spooledRecords.all() {
		if !moved[i] {
			c.compareUnambiguousSteps(s.toPartialHistoryRecord().effects)
		}
	}
	return nil
}

// matchLinesByGuessedKeys tries the keys that a record does not show: those for the step names that other records have,
// and those with higher counters, because restoring a backup may have set the record's counters back.
func (c *statementComparer) matchLinesByGuessedKeys(v *partialHistoryRecord, names []string, keys keySearchRange) {
	for _, e := range v.effects {
		e.lines = append(e.lines, c.index.matchKeys(v.key, e.step, v.maxCounters, keys)...)
	}
	for _, step := range names {
		if slices.ContainsFunc(v.effects, func(e *stepWithStatementLines) bool { return e.step == step }) {
			continue
		}
		if lines := c.index.matchKeys(v.key, step, v.maxCounters, keys); len(lines) > 0 {
			// No payment id is stored, so each paid line under this key counts as this step's own. If it also mentions
			// another step's key, it is then not taken for a second payment of that step.
			c.index.markLinesOfRecordedPayment(lines, "")
			v.effects = append(v.effects,
				&stepWithStatementLines{key: v.key, step: step, expected: v.expectedIfUnrecorded, lines: lines})
		}
	}
}
