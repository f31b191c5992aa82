package console

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/ops/admin"
	"github.com/claimonce/claimonce/ops/audit"
)

const (
	// maxAppendTime is how long after its timestamp an operator's entry can be stored, because appending times out.
	maxAppendTime = 10 * time.Second
	// overlapEntries is how many of the newest entries each read repeats, so that it also finds one from a replica
	// whose clock is slow. A span of time would repeat every entry of a bulk decision.
	overlapEntries = 10
)

// A proposalFeed follows the operators' entries in the audit trail, and caches those that concern the last hour's
// proposals. It tells the overview which operations have proposals. It is safe for concurrent use.
//
// Invariants:
//   - Entries never change, so the cache can be incomplete but never wrong. An action also reads its subject's history.
//   - An entry is read again only while it is younger than maxAppendTime or among the newest overlapEntries, so the
//     cost of a read does not grow with the bulk decisions before it.
type proposalFeed struct {
	reader audit.Reader
	scope  admin.Scope

	readMu sync.Mutex // serializes reads, and guards since
	since  time.Time  // where the next read starts

	mu      sync.Mutex
	entries map[proposalSubject][]audit.Entry // The subjects have only hashes.
}

// read caches the entries that have been stored since the last read. After an error, the next read resumes from there.
func (f *proposalFeed) read(ctx context.Context) error {
	f.readMu.Lock()
	defer f.readMu.Unlock()
	now := time.Now()
	if oldest := now.Add(-proposalTTL); f.since.Before(oldest) {
		f.since = oldest
	}
	var newest []time.Time
	err := eachDecision(ctx, f.reader, f.since, func(e audit.Entry) {
		f.add(e)
		if now.Sub(e.Time) < maxAppendTime {
			return
		}
		if newest = append(newest, e.Time); len(newest) > overlapEntries {
			f.since = newest[0].Add(time.Microsecond) // PostgreSQL's resolution
			newest = newest[1:]
		}
	})
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.entries, func(_ proposalSubject, entries []audit.Entry) bool {
		return !slices.ContainsFunc(entries, isRecent)
	})
	return err
}

func isRecent(e audit.Entry) bool { return time.Since(e.Time) <= proposalTTL }

func (f *proposalFeed) add(e audit.Entry) {
	s := subjectOfEntry(e)
	if !isProposalEntry(e) || !isRecent(e) || s.KeyHash == "" || !f.scope.Contains(s.Key) {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.entries == nil {
		f.entries = map[proposalSubject][]audit.Entry{}
	}
	f.entries[s] = withEntries(f.entries[s], e)
}

// merge caches a subject's history, and returns it with the cached entries that it lacks. On DynamoDB, a worker can
// overwrite or delete an entry in a history, but not in the list that the feed reads.
func (f *proposalFeed) merge(s proposalSubject, history []audit.Entry) []audit.Entry {
	for _, e := range history {
		f.add(e)
	}
	s.Key.ID = ""
	f.mu.Lock()
	defer f.mu.Unlock()
	return withEntries(history, f.entries[s]...)
}

// withEntries returns a copy of entries that includes the operators' entries in more, oldest first.
func withEntries(entries []audit.Entry, more ...audit.Entry) []audit.Entry {
	entries = slices.Clone(entries)
	for _, next := range more {
		if !slices.ContainsFunc(entries, func(e audit.Entry) bool { return e.ID == next.ID && isOperatorEntry(e) }) {
			entries = append(entries, next)
		}
	}
	slices.SortStableFunc(entries, func(a, b audit.Entry) int { return a.Time.Compare(b.Time) })
	return entries
}

// subjectsWithOpenProposals returns them in no particular order.
func (f *proposalFeed) subjectsWithOpenProposals() (subjects []proposalSubject) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for s, entries := range f.entries {
		if slices.ContainsFunc(proposalsIn(s, entries), approvalProposal.isOpen) {
			subjects = append(subjects, s)
		}
	}
	return subjects
}
