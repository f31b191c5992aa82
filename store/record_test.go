package store_test

import (
	"errors"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/internal/fieldtest"
)

func TestEveryFieldHasAStoredName(t *testing.T) {
	t.Parallel()
	records := fieldtest.RecordPerField(t) // This fails the test if a field has no tag.
	for _, name := range []string{
		"unknown_effect", "heartbeat_at", "key.id", "steps.provider_id", "result.outbox_messages.body",
	} {
		if _, ok := records[name]; !ok {
			t.Errorf("no field is stored as %s", name)
		}
	}
}

func TestInvalidUnknownEffectNeverReadsAsSafe(t *testing.T) {
	t.Parallel()
	for effect, want := range map[store.UnknownEffect]error{
		store.UnknownEffectOpen: nil, store.UnknownEffectResolved: nil,
		"none": store.ErrCorrupt, "false": store.ErrCorrupt, "Resolved": store.ErrCorrupt,
	} {
		rec := store.Record{State: store.StateRetryable, Revision: "r", Fingerprint: "f", UnknownEffect: effect}
		err := rec.Validate()
		if !errors.Is(err, want) || err != nil && !strings.Contains(err.Error(), "unknown_effect") {
			t.Errorf("%q: got the error %v, want %v", effect, err, want)
		}
		if !rec.MayHaveUnrecordedEffect() || !rec.HasUnknownOutcome() {
			t.Errorf("%q: got MayHaveUnrecordedEffect %t and HasUnknownOutcome %t, want both to be true",
				effect, rec.MayHaveUnrecordedEffect(), rec.HasUnknownOutcome())
		}
	}
}

// A record without a fingerprint matches any request.
func TestOnlyImportedRecordsMayOmitFingerprint(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		rec    store.Record
		blamed string // the attribute that the error names; empty if the record is valid
	}{
		"imported as completed":    {store.Record{State: store.StateCompleted, Imported: true}, ""},
		"imported as terminated":   {store.Record{State: store.StateTerminated, Imported: true}, ""},
		"imported, then retryable": {store.Record{State: store.StateRetryable, Imported: true}, ""},
		"imported but in progress": {store.Record{State: store.StateInProgress, Imported: true}, "imported"},
		"imported but unknown":     {store.Record{State: store.StateUnknown, Imported: true}, "imported"},
		"imported with a fingerprint": {
			store.Record{State: store.StateRetryable, Imported: true, Fingerprint: "f"}, "imported",
		},
		"terminated": {store.Record{State: store.StateTerminated, EndedBy: "ann"}, "fingerprint"},
		"restarted":  {store.Record{State: store.StateRetryable, Retry: store.Retry{Restarts: 1}}, "fingerprint"},
	} {
		c.rec.Revision = "r"
		err := c.rec.Validate()
		if c.blamed == "" && err != nil {
			t.Errorf("%s: got %v, want a valid record", name, err)
		}
		if c.blamed != "" && (!errors.Is(err, store.ErrCorrupt) || !strings.Contains(err.Error(), c.blamed)) {
			t.Errorf("%s: got %v, want ErrCorrupt about %s", name, err, c.blamed)
		}
	}
}
