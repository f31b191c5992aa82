package producer_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/producer"
	"github.com/claimonce/claimonce/store"
)

// recordingSender returns a sender that appends its messages to sent.
func recordingSender(sent *[]store.OutboxMessage) store.Sender {
	return outbox.SendFunc(func(_ context.Context, batch store.OutboxBatch) error {
		*sent = append(*sent, batch.Messages...)
		return nil
	})
}

func wantError(t *testing.T, err error, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want an error containing %q", err, text)
		}
	}
}

func TestInvalidJobStopsTheWholeCall(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		job  producer.Job[any]
		want error
		text string
	}{
		"no key":      {producer.Job[any]{Body: 1}, dedupe.ErrMissingKey, "empty or blank"},
		"padded key":  {producer.Job[any]{Key: "b ", Body: 1}, dedupe.ErrMalformedKey, "space"},
		"long key":    {producer.Job[any]{Key: strings.Repeat("b", 256), Body: 1}, dedupe.ErrMalformedKey, "255"},
		"placeholder": {producer.Job[any]{Key: "<aws.scheduler.x>", Body: 1}, dedupe.ErrMissingKey, "placeholder"},
		"tenant":      {producer.Job[any]{Key: "b", Body: 1, Tenant: "a\n"}, dedupe.ErrMalformedKey, "tenant"},
		"operation":   {producer.Job[any]{Key: "b", Body: 1, Operation: " a"}, dedupe.ErrMalformedKey, "operation"},
		"reused key":  {producer.Job[any]{Key: "a", Body: 2}, dedupe.ErrKeyReuse, "job 1 has the same key"},
		"nil body":    {producer.Job[any]{Key: "b"}, nil, "use struct{}"},
		"hidden body": {producer.Job[any]{Key: "b", Body: &struct{ id int }{1}}, nil, "no exported field"},
		"wrong unit":  {producer.Job[any]{Key: "b", Body: 1, CreatedAt: time.Unix(1.8e12, 0)}, nil, "unit"},
		"other attributes": {
			producer.Job[any]{Key: "a", Body: 1, Attributes: map[string]string{"Amount": "2"}},
			dedupe.ErrKeyReuse, "other Attributes",
		},
		"invalid body": {producer.Job[any]{Key: "b", Body: func() {}}, nil, "encode the Body"},
	} {
		var sent []store.OutboxMessage
		valid := producer.Job[any]{Key: "a", Body: 1}
		err := producer.Enqueue(t.Context(), recordingSender(&sent), "jobs", valid, c.job)
		wantError(t, err, "nothing was enqueued", "job 2 of 2", c.text)
		if len(sent) > 0 || c.want != nil && !errors.Is(err, c.want) {
			t.Errorf("%s: got %d messages and %v, want none and %v", name, len(sent), err, c.want)
		}
	}
}

func TestCreatedAtIsKeptOrDefaultsToNow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		now := time.Now()
		var sent []store.OutboxMessage
		basetest.Must(t, producer.Enqueue(t.Context(), recordingSender(&sent), "jobs",
			producer.Job[int]{Key: "unset"},
			producer.Job[int]{Key: "future", CreatedAt: now.Add(time.Hour)},
			producer.Job[int]{Key: "saved", CreatedAt: now.Add(-time.Hour)}))
		got := fmt.Sprint(now.Sub(sent[0].CreatedAt), now.Sub(sent[1].CreatedAt), now.Sub(sent[2].CreatedAt))
		basetest.WantEqual(t, "ages", got, "0s -1h0m0s 1h0m0s")
	})
}

func TestSenderThatTakesOneTenantGetsNoMixedBatch(t *testing.T) {
	t.Parallel()
	var tenants []string
	sender := outbox.SendFunc(func(_ context.Context, batch store.OutboxBatch) error {
		tenants = append(tenants, batch.Key.Tenant)
		return nil
	})
	acme, other := producer.Job[int]{Key: "a", Tenant: "acme"}, producer.Job[int]{Key: "a"}
	wantError(t, producer.Enqueue(t.Context(), sender, "jobs", acme, other), "once for each tenant")
	basetest.Must(t, producer.Enqueue(t.Context(), sender, "jobs", acme))
	basetest.WantEqual(t, "tenants", fmt.Sprint(tenants), "[acme]")
}

func TestNilSenderIsAnError(t *testing.T) {
	t.Parallel()
	wantError(t, producer.Enqueue(t.Context(), nil, "jobs", producer.Job[int]{Key: "a"}), "sqs.NewSender")
}
