package consumer_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/memory"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/deadletter"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	records "github.com/claimonce/claimonce/store/memory"
)

func TestAWorkerNeverMergesTenantsByDefault(t *testing.T) {
	t.Parallel()
	for _, tc := range []struct {
		setting consumer.Tenant
		runs    int
		dead    []string
	}{
		{consumer.Tenant{}, 0, []string{deadletter.MissingTenant, deadletter.MissingTenant}},
		{consumer.TenantAttribute("Tenant"), 2, nil},
		{consumer.FixedTenant("all"), 1, nil},
	} {
		synctest.Test(t, func(t *testing.T) {
			q, runs := memory.New(memory.Config{}), 0
			for _, tenant := range []string{"ann", "bob"} {
				attributes := map[string]string{"Idempotency-Key": "order-1", "Tenant": tenant}
				q.Send(memory.Message{Attributes: attributes, Body: []byte("4200")})
			}
			charge := func(context.Context, *dedupe.Operation, int) (int, error) {
				runs++
				return runs, nil
			}
			c, err := workertest.New("charge", q.Source(), records.New(), consumer.JSON(charge), consumer.Config{
				Recovery: dedupe.AtLeastOnce(), Tenant: tc.setting, Workers: 1,
			})
			if err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			err = c.Run(ctx)
			var dead []string
			for _, d := range q.DeadLetters() {
				dead = append(dead, d.Letter.Reason)
			}
			if runs != tc.runs || !slices.Equal(dead, tc.dead) || err != nil {
				t.Errorf("got %d runs, dead letters %v and error %v, want %+v", runs, dead, err, tc)
			}
		})
	}
}
