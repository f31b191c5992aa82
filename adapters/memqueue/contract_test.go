package memqueue_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/adaptertest"
	"github.com/claimonce/claimonce/adapters/memqueue"
	"github.com/claimonce/claimonce/queue"
)

func TestContract(t *testing.T) {
	t.Parallel()
	adaptertest.Run(t, adaptertest.Harness{
		New:               func(context.Context) (*adaptertest.Queue, error) { return contractQueue(), nil },
		VisibilityTimeout: 30 * time.Second, Resolution: time.Millisecond, FakeTime: true,
		OrderedGroups: true, BinaryBodies: true, EmptyAttributeValues: true, MaxAttributes: 50,
		MaxRedeliveryAge: 96 * time.Hour,
	})
}

func contractQueue() *adaptertest.Queue {
	q := memqueue.New(memqueue.Config{VisibilityTimeout: 30 * time.Second})
	return &adaptertest.Queue{
		Open:        func(context.Context) (queue.Source, error) { return q.Source(), nil },
		Send:        func(_ context.Context, m queue.Message) (string, error) { return send(q, m), nil },
		DeadLetters: func(context.Context) ([]adaptertest.DeadLetter, error) { return dead(q), nil },
		Revoke: func(_ context.Context, m *queue.Message) error {
			if !q.Revoke(m.ID) {
				return errors.New("no source holds the message")
			}
			return nil
		},
	}
}

func send(q *memqueue.Queue, m queue.Message) (id string) {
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
	return q.Send(out)[0]
}

func dead(q *memqueue.Queue) (out []adaptertest.DeadLetter) {
	for _, d := range q.DeadLetters() {
		m := queue.Message{ID: d.ID, Group: d.Group, Body: d.Body}
		for name, v := range d.Attributes {
			m.Attributes = append(m.Attributes, queue.Attribute{Name: name, Value: []byte(v)})
		}
		for name, v := range d.BinaryAttributes {
			m.Attributes = append(m.Attributes, queue.Attribute{Name: name, Value: v, Binary: true})
		}
		out = append(out, adaptertest.DeadLetter{Message: m, Settlement: d.Settlement})
	}
	return out
}
