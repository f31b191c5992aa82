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
	records := fieldtest.RecordPerField(t) // It reports each field without a tag.
	for _, name := range []string{
		"doubt", "heartbeat_at", "key.id", "steps.provider_id", "result.outbox_messages.body",
	} {
		if _, ok := records[name]; !ok {
			t.Errorf("no field is stored as %s", name)
		}
	}
}

func TestUnknownDoubtNeverReadsAsSafe(t *testing.T) {
	t.Parallel()
	for doubt, want := range map[store.Doubt]error{
		store.DoubtOpen: nil, store.DoubtResolvedForRetry: nil,
		"none": store.ErrCorrupt, "false": store.ErrCorrupt, "Resolved": store.ErrCorrupt,
	} {
		rec := store.Record{State: store.StateRetryable, Revision: "r", Fingerprint: "f", Doubt: doubt}
		if err := rec.Validate(); !errors.Is(err, want) || err != nil && !strings.Contains(err.Error(), "doubt") {
			t.Errorf("%q: got the error %v, want %v", doubt, err, want)
		}
		if !rec.MayHaveUnrecordedEffect() || !rec.InDoubt() {
			t.Errorf("%q: got MayHaveUnrecordedEffect %t and InDoubt %t, want both",
				doubt, rec.MayHaveUnrecordedEffect(), rec.InDoubt())
		}
	}
}

// A record without a fingerprint matches any request.
func TestOnlyAnImportedRecordLacksItsFingerprint(t *testing.T) {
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
