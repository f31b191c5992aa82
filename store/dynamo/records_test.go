package dynamo_test

import (
	"strings"
	"time"

	"github.com/claimonce/claimonce/store"
)

var noon = time.Date(2026, 12, 1, 12, 0, 0, 123_000_000, time.UTC)

// seconds cuts to what expires_at holds.
func seconds(t time.Time) time.Time { return t.Truncate(time.Second) }

// fullRecord has every field set.
func fullRecord() store.Record {
	return store.Record{
		Schema: 1, Key: store.Key{Tenant: "acme", Operation: "refund", ID: "k-1"},
		Fingerprint: "j1:0123456789abcdef", State: store.StateUnknown,
		Mode: store.RerunUnlessBegun, Transactional: true,
		Revision: "rev-AAAAAAAAAAAAAAAAAA", Owner: "own-AAAAAAAAAAAAAAAAAA",
		Fence: 1_796_126_400_123, Attempt: 3, Generation: 2, ReplyEpoch: 4,
		Marks: []store.Mark{
			{Step: "charge", At: noon},
			{Step: "mail", At: noon.Add(time.Second), State: store.StepNotBegun},
		},
		Result: &store.Result{
			Status: 201, ContentType: "application/json", Headers: map[string]string{"ETag": `"1"`, "Location": "/r/1"},
			Body: []byte(`{"id":1}`),
		},
		Reason: "lease passed without an outcome", LockedUntil: noon.Add(time.Minute), OwnerWroteAt: noon,
		TakenBy: "tak-AAAAAAAAAAAAAAAAAA", TakenUntil: noon.Add(2 * time.Minute), MayHaveEffect: true,
		NeedsAttention: store.AttentionUnknown | store.AttentionExhausted, AttentionAt: noon.Add(time.Hour),
		FirstAttemptAt: noon.Add(-time.Hour), CreatedAt: noon.Add(-2 * time.Hour), ClaimedAt: noon.Add(-time.Minute),
		ExpiresAt: seconds(noon).Add(24 * time.Hour),
	}
}

// samples are records of every kind that the ledger writes, by name of their golden file, and odd ones.
func samples() map[string]store.Record {
	claimed := store.Record{
		Schema: 1, Key: store.Key{Tenant: "acme", Operation: "refund", ID: "k-2"},
		Fingerprint: "j1:ab", State: store.StateInProgress,
		Mode: store.Reconcile, Revision: "rev-B", Owner: "own-B", Fence: noon.UnixMilli(), Attempt: 1,
		LockedUntil: noon.Add(time.Minute), OwnerWroteAt: noon, FirstAttemptAt: noon, CreatedAt: noon, ClaimedAt: noon,
	}
	completed := claimed.Clone()
	completed.State, completed.Revision, completed.ExpiresAt = store.StateCompleted,
		"rev-C", seconds(noon).Add(time.Hour)
	completed.Result = &store.Result{
		Status: 200, ContentType: "application/json", Body: []byte("{\"n\":9007199254740993}\x00\xff"),
	}
	omitted := completed.Clone()
	omitted.Result = &store.Result{Omitted: store.OmittedTooLarge}
	failed := completed.Clone()
	failed.State, failed.Result, failed.Reason = store.StateFailed, nil, "declined: \xffbytes"
	retryable := claimed.Clone()
	retryable.State, retryable.Reason, retryable.Attempt = store.StateRetryable, "timeout", 2
	retryable.AttentionAt, retryable.ExpiresAt = noon.Add(24*time.Hour), seconds(noon).Add(time.Hour)
	refused := retryable.Clone() // It is in the index, although it is not due yet.
	refused.RefusedSince, refused.AttentionAt, refused.ExpiresAt = noon, noon.Add(4*time.Hour), time.Time{}
	large := completed.Clone()
	large.Result = &store.Result{
		Status: 200, ContentType: "text/plain", Headers: map[string]string{"ETag": "x"},
		Body: []byte(strings.Repeat("0123456789", 120)),
	}
	sending := completed.Clone()
	sending.Outgoing, sending.DispatchedAt, sending.Questions = 2, noon.Add(time.Second), 3
	sending.Result = &store.Result{
		Status: 200, Body: []byte("sealed"), Encoding: "gzip+kms",
		Size: 4000, Blob: "ab/abcd", BlobDigest: []byte{1, 2, 3},
		Replay: store.ReplayNever, ValidUntil: noon.Add(time.Hour),
		Outgoing: []store.Outgoing{
			{
				To: "https://sqs.example/replies", Key: "k-9", Group: "g",
				Attributes: map[string]string{"Type": "receipt"}, Body: []byte("x"),
				ID: "id-1", Encoding: "gzip", Size: 700, CreatedAt: noon,
			},
			{To: "\xff", Attributes: map[string]string{}, Body: []byte{}},
		},
	}
	sendingMuch := sending.Clone()
	sendingMuch.DispatchedAt, sendingMuch.Result.Outgoing[0].Body = time.Time{},
		[]byte(strings.Repeat("0123456789", 120))
	windowed := claimed.Clone()
	windowed.Window = 15 * 24 * time.Hour
	call := claimed.Clone()
	call.Mode, call.Handler, call.Source = store.RerunUnlessBegun, store.HandlerCall, "refunds"
	call.Marks = []store.Mark{{Step: "refund", At: noon}}
	noTenant := claimed.Clone()
	noTenant.Key = store.Key{Operation: "ü\x00:7", ID: "日本:\U0001F600\ufffd"}
	odd := completed.Clone()
	odd.Marks = []store.Mark{}
	odd.Result = &store.Result{
		Body:    []byte{},
		Headers: map[string]string{"": "empty name", "X-Latin": "caf\xe9", "etag": "1", "ETag": "2", "\xff": ""},
	}
	finished := completed.Clone()
	finished.LockedUntil, finished.OwnerWroteAt, finished.FirstAttemptAt = time.Time{}, time.Time{}, time.Time{}
	finished.Labels, finished.EndedAt = map[string]string{"amount": "12.00"}, noon.Add(time.Second)
	finished.Marks = []store.Mark{
		{Step: "reserve", At: noon, State: store.StepFinished},
		{Step: "pay", At: noon, State: store.StepFinished, Text: "re_1"},
	}
	imported := finished.Clone()
	imported.Fingerprint, imported.Mode, imported.Attempt, imported.Result = "", 0, 0, nil
	imported.Marks, imported.Labels, imported.ImportedBy, imported.Reason = nil, nil, "ann", "paid before the restore"
	empty := completed.Clone()
	empty.Result = &store.Result{Headers: map[string]string{}}
	return map[string]store.Record{
		"steps": halfDone(claimed), "call": call, "finished": finished, "imported": imported,
		"full": fullRecord(), "claimed": claimed, "windowed": windowed,
		"completed": completed, "omitted": omitted, "failed": failed, "retryable": retryable, "refused": refused,
		"large": large, "no_tenant": noTenant, "odd_result": odd, "empty_result": empty,
		"sending": sending, "sending_much": sendingMuch,
	}
}

// halfDone adds labels, and a step in each state.
func halfDone(rec store.Record) store.Record {
	rec.Handler, rec.Source = store.HandlerSteps, "payouts"
	rec.Labels = map[string]string{"account": "17", "amount": "12 €"}
	rec.Marks = []store.Mark{
		{Step: "reserve", At: noon, State: store.StepFinished, Text: "hold_1"},
		{Step: "transfer", At: noon, State: store.StepDeclined, Text: "no account", Epoch: 2},
		{Step: "backup", At: noon, State: store.StepNotBegun, Epoch: 1},
		{Step: "release", At: noon, State: store.StepInDoubt},
		{Step: "mail", At: noon},
	}
	return rec
}
