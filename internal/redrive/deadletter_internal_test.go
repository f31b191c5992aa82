package redrive

import (
	"slices"
	"testing"

	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/queue"
)

// SQS's built-in redrive gives a message a new ID without updating the identity attribute that the worker attached. The
// message may then run under the new ID and be dead-lettered again by SQS, so our redrive must preserve both IDs.
func TestRedriveAddsCurrentMessageIDToIdentity(t *testing.T) {
	t.Parallel()
	old := dlqmeta.RecordIdentity{Operation: "refund", ID: "first", MessageIDs: []string{"first"}}
	m := &queue.Message{ID: "second", Identity: old.String()}
	back := DeadLetter{Message: m, locator: newRecordLocator(Filter{}, m)}.copyForRedrive()
	if got := dlqmeta.ParseIdentity(back.Identity).MessageIDs; !slices.Equal(got, []string{"first", "second"}) {
		t.Errorf("got message IDs %v, want [first second]", got)
	}
}
