package edge_test

import (
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/edgetest"
	"github.com/claimonce/claimonce/store/memory"
)

const day = 24 * time.Hour

// forRequestAndWebhook gives f a rig, and the edit that dates a request. A webhook gets its key and its time from the
// same headers, so that both can be treated alike.
func forRequestAndWebhook(t *testing.T, f func(r *rig, madeAt func(time.Time) edit)) {
	t.Helper()
	const createdAt = "Operation-Created-At"
	webhook := &edge.WebhookConfig{
		Verify: func(*http.Request, []byte) error { return nil },
		Key: edge.KeyFunc(func(r *http.Request, _ []byte) (string, error) {
			return r.Header.Get("Idempotency-Key"), nil
		}),
		CreatedAt: func(r *http.Request, _ []byte) (time.Time, error) {
			return time.Parse(time.RFC3339, r.Header.Get(createdAt))
		},
	}
	for name, webhook := range map[string]*edge.WebhookConfig{"request": nil, "webhook": webhook} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newRig(t, memory.New(), func(c *edge.Config) { c.Webhook = webhook })
				f(r, func(at time.Time) edit { return header(createdAt, at.Format(time.RFC3339)) })
			})
		})
	}
}

func TestOldRequestIsReplayedUntilItsRecordExpires(t *testing.T) {
	t.Parallel()
	forRequestAndWebhook(t, func(r *rig, madeAt func(time.Time) edit) {
		dated := madeAt(time.Now().Add(-20 * day))
		r.Connect(r.Once(charge, say(201, receipt)))
		r.Want("201", dated)

		<-time.After(20 * day)
		r.Want("201 replayed", dated)
		r.Want("410 older_than_window", dated, key("without-a-record"))

		<-time.After(20 * day)
		r.Want("410 older_than_window", dated)
		if runs := r.Runs.Load(); runs != 1 {
			r.T.Errorf("got %d runs, want one", runs)
		}
	})
}

func TestOldRequestGoesOnWithItsHalfDoneRecord(t *testing.T) {
	t.Parallel()
	forRequestAndWebhook(t, func(r *rig, madeAt func(time.Time) edit) {
		dated := madeAt(time.Now())
		r.Connect(r.Once(charge, edgetest.InStep("ship", dedupe.NotCommitted(errDown)), say(503, "")))
		r.Want(crashed, dated)

		<-time.After(100 * day)
		r.Connect(r.Once(loseAnswer, edgetest.InStep("ship", nil), say(201, receipt))) // The charge must not run again.
		r.Want("201", dated)
		r.Want("201 replayed", dated)
	})
}
