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

func TestWorkerWithoutPermissionToListDoesNotStart(t *testing.T) {
	inBubble(t, func(r *rig) {
		source, err := sqs.New(r.queues, policytest.MakeQueues(r.T, r.queues, "refunds"), sqs.Config{})
		if err != nil {
			r.Fatal(err)
		}
		c, err := workertest.New("refund", source, r.store(dynamo.Config{}), consumer.JSON(refund),
			consumer.Config{Recovery: dedupe.AtLeastOnce()})
		if err != nil {
			r.Fatal(err)
		}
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
