package consumertest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/producer"
)

func TestSendersJobsReachTheirRoutesAndTenants(t *testing.T) {
	t.Parallel()
	sender := &consumertest.Sender{}
	basetest.Must(t, producer.Enqueue(t.Context(), sender, "jobs",
		producer.Job[int]{Key: "k", Operation: "mail", Tenant: "acme", Body: 1},
		producer.Job[int]{Key: "k", Operation: "mail", Tenant: "globex", Body: 2},
		producer.Job[int]{Key: "k", Operation: "sms", Tenant: "acme", Body: 3}))
	basetest.Must(t, producer.Enqueue(t.Context(), sender, "other", producer.Job[int]{Key: "k", Body: 4}))
	var ran []string
	job := consumer.Job(func(ctx context.Context, n int) error {
		key := consumer.KeyFromContext(ctx)
		ran = append(ran, fmt.Sprint(key.Tenant, " ", key.Operation, " ", n))
		return nil
	})
	cfg := consumer.Config{Tenant: consumer.TenantAttribute("Tenant"), Routes: []consumer.Route{
		{Operation: "mail", Handler: job, Recovery: dedupe.AtLeastOnce()},
		{Operation: "sms", Handler: job, Recovery: dedupe.AtLeastOnce()},
	}}
	consumertest.New(t).Run(cfg, sender.Messages("jobs")...)
	if want := []string{"acme mail 1", "globex mail 2", "acme sms 3"}; !slices.Equal(ran, want) {
		t.Errorf("got %q, want %q", ran, want)
	}
}

func TestSenderKeepsNothingThatProductionWouldReject(t *testing.T) {
	t.Parallel()
	const standard = "https://sqs.test/jobs"
	for _, c := range []struct {
		to   string
		job  producer.Job[string]
		want string
	}{
		{standard, producer.Job[string]{Key: " k"}, "space"},
		{standard, producer.Job[string]{Key: "k", Body: strings.Repeat("a", 1<<20)}, "send a reference"},
		{standard, producer.Job[string]{Key: "k", Group: "ann"}, "use a FIFO queue"},
		{"jobs", producer.Job[string]{Key: "k", Body: strings.Repeat("a", 1_000_000)}, "send a reference"},
		{"", producer.Job[string]{Key: "k"}, "destination"},
	} {
		sender := &consumertest.Sender{}
		err := producer.Enqueue(t.Context(), sender, c.to, producer.Job[string]{Key: "valid"}, c.job)
		if n := len(sender.Messages(c.to)); n > 0 || err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %d messages and %v, want none and an error containing %q", n, err, c.want)
		}
	}
}

func TestSenderKeepsNothingOnceTheContextIsDone(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	sender := &consumertest.Sender{}
	err := producer.Enqueue(ctx, sender, "jobs", producer.Job[int]{Key: "k"})
	if n := len(sender.Messages("jobs")); n > 0 || !errors.Is(err, context.Canceled) {
		t.Errorf("got %d messages and %v, want none and context.Canceled", n, err)
	}
}
