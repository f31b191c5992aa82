package storetest

import (
	"time"

	"github.com/claimonce/claimonce/store"
)

// noon is far from the present, which exposes a store that reads the clock.
func noon() time.Time { return time.Date(2087, 12, 1, 12, 0, 0, 0, time.UTC) }

// claimed returns a freshly claimed record, which never expires.
func claimed(key store.Key) store.Record {
	now := noon()
	return store.Record{
		Schema: store.SchemaVersion, Key: key, Fingerprint: "j1:0123456789abcdef",
		State: store.StateInProgress, Mode: store.Reconcile,
		Revision: newRevision(), Owner: newRevision(), Fence: now.UnixMilli(), Attempt: 1,
		LockedUntil: now.Add(time.Minute), OwnerWroteAt: now, FirstAttemptAt: now, CreatedAt: now, ClaimedAt: now,
	}
}

// completed returns a record with a result and the given expiry.
func completed(key store.Key, expires time.Time) store.Record {
	rec := claimed(key)
	rec.State, rec.ExpiresAt, rec.LockedUntil = store.StateCompleted, expires, time.Time{}
	rec.Marks = []store.Mark{
		{Step: "charge", At: noon()},
		{Step: "mail", At: noon().Add(time.Millisecond), State: store.StepFinished, Text: "m_1", Epoch: 2},
	}
	rec.Labels = map[string]string{"amount": "12.00"}
	rec.Result = &store.Result{
		Status: 201, ContentType: "application/json",
		Headers: map[string]string{"ETag": `"1"`, "Location": "/refunds/1"},
		Body:    []byte(`{"id":9007199254740993}`),
	}
	return rec
}

// next returns a record that another worker could write over rec.
func next(rec store.Record) store.Record {
	n := claimed(rec.Key)
	n.State, n.Reason, n.Attempt = store.StateRetryable, "timeout", 2
	return n
}
