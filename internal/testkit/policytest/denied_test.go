package policytest_test

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/policytest"
	"github.com/claimonce/claimonce/internal/testkit/workertest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/dynamo"
)

func (r *rig) unstartedWorker() *consumer.Consumer {
	r.Helper()
	source, err := sqs.New(r.queues, policytest.MakeQueues(r.T, r.queues, "refunds"), sqs.Config{})
	if err != nil {
		r.Fatal(err)
	}
	c, err := workertest.New("refund", source, r.store(dynamo.Config{}), consumer.JSON(refund),
		consumer.Config{Recovery: dedupe.AtLeastOnce()})
	if err != nil {
		r.Fatal(err)
	}
	return c
}

func TestWorkerWithoutPermissionToListDoesNotStart(t *testing.T) {
	inBubble(t, func(r *rig) {
		c := r.unstartedWorker()
		for _, action := range []string{"Query", "Scan"} {
			allow := r.server.Inject(awstest.FailBefore(action, http.StatusBadRequest, "AccessDeniedException"))
			err := c.Check(r.Context())
			if !errors.Is(err, dedupe.ErrSetup) || !strings.Contains(fmt.Sprint(err), action+" on the") {
				r.Errorf("got %v, want a set-up error that names %s", err, action)
			}
			allow()
		}
	})
}

// A payment needs neither the index nor a scan. AWS may take hours to fill a new index.
func TestListThatFailsForNowStopsNoStart(t *testing.T) {
	inBubble(t, func(r *rig) {
		c := r.unstartedWorker()
		backfilling := awstest.FailBefore("Query", http.StatusBadRequest, "ValidationException").
			With(map[string]any{"message": "Cannot read from backfilling global secondary index: attention"})
		for name, fault := range map[string]awstest.Fault{
			"a throttled index": awstest.Throttle("Query"), "a throttled scan": awstest.Throttle("Scan"),
			"a new index": backfilling,
		} {
			end := r.server.Inject(fault)
			if err := c.Check(r.Context()); err != nil {
				r.Errorf("%s: got %v, want a worker that starts", name, err)
			}
			end()
		}
		r.server.Inject(backfilling)
		r.server.Inject(awstest.FailBefore("Scan", http.StatusBadRequest, "AccessDeniedException"))
		if err := c.Check(r.Context()); !errors.Is(err, dedupe.ErrSetup) {
			r.Errorf("a new index and no permission to scan: got %v, want a set-up error", err)
		}
	})
}
