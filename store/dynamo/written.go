package dynamo

import (
	"sync"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
)

// written caches the items of running operations by revision, so that the next UPDATE sends only the changes: a third
// of the attributes for a completion. A revision's content never changes, so the cache cannot be stale. On a miss the
// item is written whole.
type written struct {
	mu  sync.Mutex
	all map[version]item
}

// A version names the id too: only for its own record is a revision new.
type version struct{ id, revision string }

// mostWritten is more than a process has operations under way. What was abandoned must not pile up.
const mostWritten = 2000

// note is told of each write that succeeded. The item is not changed any more.
func (w *written) note(expect dedupe.Expect, next dedupe.Record, it item) {
	id, _ := textOf(it[attrID])
	w.mu.Lock()
	defer w.mu.Unlock()
	if revision, ok := expect.Revision(); ok {
		delete(w.all, version{id, revision})
	}
	if next.State != dedupe.StateInProgress {
		return // it is seldom written again
	}
	if w.all == nil {
		w.all = map[version]item{}
	}
	for old := range w.all {
		if len(w.all) < mostWritten {
			break
		}
		delete(w.all, old)
	}
	w.all[version{id, next.Revision}] = it
}

// expected is the item that a write is to change; nil if it is to make one, or if that item is not known.
func (w *written) expected(e *entry) item {
	revision, changes := e.expect.Revision()
	if !changes {
		return nil
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.all[version{e.id, revision}]
}

// same may say false of values that are: they are then written again.
func same(a, b types.AttributeValue) bool {
	switch a := a.(type) {
	case *types.AttributeValueMemberS:
		b, ok := b.(*types.AttributeValueMemberS)
		return ok && a.Value == b.Value
	case *types.AttributeValueMemberN:
		b, ok := b.(*types.AttributeValueMemberN)
		return ok && a.Value == b.Value
	case *types.AttributeValueMemberBOOL:
		b, ok := b.(*types.AttributeValueMemberBOOL)
		return ok && a.Value == b.Value
	}
	return false
}
