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

// A worker that died keeps its partitions until its session is over: 45 s by default.
func rig() adaptertest.Rig {
	return adaptertest.Rig{
		New: func(ctx context.Context) (*adaptertest.Queue, error) {
			b, err := newBroker(ctx)
			if err != nil {
				return nil, err
			}
			q := b.queue(b.config())
			q.BreakDeadLetters = func(context.Context) error {
				b.Fault(kfake.Fault{
					Keys: []kmsg.Key{kmsg.Produce}, Topic: "dead", Err: kerr.TopicAuthorizationFailed, Count: -1,
				})
				return nil
			}
			return q, nil
		},
		Visibility: time.Minute, Grain: time.Second, FakeTime: true,
		Groups: true, AnyBytes: true, EmptyValues: true, Untyped: true,
		ByPosition: true, Attributes: 50, ValueBytes: 10 << 10,
		MaxRedelivery: 7 * 24 * time.Hour,
	}
}

func TestSourceKeepsTheContract(t *testing.T) {
	t.Parallel()
	adaptertest.Run(t, rig())
}
