package kafka_test

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/claimonce/claimonce/adapters/adaptertest"
)

// contractHarness runs the contract suite against kfake. VisibilityTimeout is one minute because a crashed worker keeps
// its partitions until its session expires, which takes 45 seconds by default.
func contractHarness() adaptertest.Harness {
	return adaptertest.Harness{
		New: func(ctx context.Context) (*adaptertest.Queue, error) {
			b, err := newBroker(ctx)
			if err != nil {
				return nil, err
			}
			q := b.queue(b.config())
			q.BreakDeadLetterQueue = func(context.Context) error {
				b.Fault(kfake.Fault{
					Keys: []kmsg.Key{kmsg.Produce}, Topic: "dead", Err: kerr.TopicAuthorizationFailed, Count: -1,
				})
				return nil
			}
			return q, nil
		},
		VisibilityTimeout: time.Minute, Resolution: time.Second, FakeTime: true,
		OrderedGroups: true, BinaryBodies: true, EmptyAttributeValues: true, UntypedAttributes: true,
		OffsetBased: true, MaxAttributes: 50, MaxAttributeBytes: 10 << 10,
		MaxRedeliveryAge: week,
	}
}

func TestSourceSatisfiesAdapterContract(t *testing.T) {
	t.Parallel()
	adaptertest.Run(t, contractHarness())
}
