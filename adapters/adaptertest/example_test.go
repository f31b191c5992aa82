package adaptertest_test

import (
	"context"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/adaptertest"
	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/queue"
)

// newQueue is the function that an adapter's author provides. It creates an empty queue and returns functions that open
// a source on the queue and send messages directly to it.
func newQueue(context.Context) (*adaptertest.Queue, error) {
	q := memqueue.New(memqueue.Config{VisibilityTimeout: 30 * time.Second})
	return &adaptertest.Queue{
		Open: func(context.Context) (queue.Source, error) { return q.Source(), nil },
		Send: func(_ context.Context, m queue.Message) (string, error) {
			out := memqueue.Message{
				Group: m.Group, Body: m.Body, Attributes: map[string]string{}, BinaryAttributes: map[string][]byte{},
			}
			for _, a := range m.Attributes {
				if a.Binary {
					out.BinaryAttributes[a.Name] = a.Value
				} else {
					out.Attributes[a.Name] = string(a.Value)
				}
			}
			return q.Send(out)[0], nil
		},
	}, nil
}

func ExampleRun() {
	// In your adapter, this would be a test function. The example does not run it.
	_ = func(t *testing.T) {
		adaptertest.Run(t, adaptertest.Harness{
			New:               newQueue,
			VisibilityTimeout: 30 * time.Second,
			Resolution:        time.Millisecond, // granularity of the broker's delays
			FakeTime:          true,
			OrderedGroups:     true,
			BinaryBodies:      true,
		})
	}
}
