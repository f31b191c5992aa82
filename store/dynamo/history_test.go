package dynamo_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/memstore"
)

func TestLargestRecordHasRoomForAFullHistory(t *testing.T) {
	t.Parallel()
	client := dedupetest.NewClient(t, memstore.New(), dedupe.AtLeastOnce(), dedupe.Config{})
	text := func(n int) string { return strings.Repeat("x", n) }
	rec := samples()["sending_much"].Clone()
	rec.Key.ID = text(255)
	rec.Labels = map[string]string{"note": text(256)}
	rec.Result.Body = []byte(text(dedupetest.EngineOf(client).Config().MaxResultBytes))
	rec.Result.OutboxMessages[0].Body = []byte(text(engine.MaxOutboxBytes))
	rec.Steps = nil
	for i := range rules.MaxSteps {
		rec.Steps = append(rec.Steps, store.Step{
			Name: fmt.Sprint(text(255), i), StartedAt: noon, State: store.StepDeclined,
			ProviderID: text(rules.MaxProviderIDBytes), DeclineReason: text(rules.MaxReasonBytes),
		})
	}
	without := dynamo.ItemSize(mustEncode(t, rec))

	before := store.Record{Steps: []store.Step{{Name: text(5000)}}, Lease: store.Lease{ClaimedAt: noon}}
	decision := rules.Resolve{To: store.StateCompleted, Operator: text(5000), Reason: text(5000)}
	for range 100 {
		rules.NoteHistory(&before, decision, rules.Decision{Next: &rec}, time.Now(), nil)
	}
	if size := dynamo.ItemSize(mustEncode(t, rec)) - without; size < 4<<10 || size > 6<<10 {
		t.Errorf("a full history takes %d bytes, want 4 to 6 KiB", size)
	}
}
