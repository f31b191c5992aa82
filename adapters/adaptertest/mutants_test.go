package adaptertest_test

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/adapters/adaptertest"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

// A mutant is a source that is broken in one way.
type mutant struct {
	name   string
	breaks string // promises, by name, separated by |
	bend   func(*bent)
	bed    func(*bed)
}

func mutants() []mutant {
	return slices.Concat(contentMutants(), receiveMutants(), delayMutants(),
		ackMutants(), cancelMutants(), loseMutants(), closeMutants(), otherMutants())
}

// broken runs the whole suite and lists the promises that failed.
func broken(t *testing.T, m mutant) (names []string, err error) {
	t.Helper()
	end, cancel := context.WithCancel(t.Context())
	defer cancel()
	var beds []func(*bed)
	if m.bed != nil {
		beds = append(beds, m.bed)
	}
	err = adaptertest.Check(t.Context(), newHarness(end, m.bend, beds...))
	for _, f := range adaptertest.Failures(err) {
		names = append(names, f.Case.Name)
	}
	return names, err
}

func TestAHealthySourcePassesAllCases(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if _, err := broken(t, mutant{}); err != nil {
			t.Error(err)
		}
	})
}

func TestEachMutantFailsItsCases(t *testing.T) {
	basetest.SkipUnlessLong(t)
	t.Parallel()
	for _, m := range mutants() {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				got, err := broken(t, m)
				for want := range strings.SplitSeq(m.breaks, "|") {
					if !slices.Contains(got, want) {
						t.Errorf("it breaks %q, want %q among them", got, want)
					}
				}
				t.Log(err)
			})
		})
	}
}

func TestEachCaseFailsForAMutant(t *testing.T) {
	t.Parallel()
	can := map[string]bool{}
	for _, m := range mutants() {
		for name := range strings.SplitSeq(m.breaks, "|") {
			can[name] = true
		}
	}
	for _, p := range adaptertest.Cases() {
		if !can[p.Name] {
			t.Errorf("no mutant breaks %q: nobody knows whether it can fail", p.Name)
		}
		delete(can, p.Name)
	}
	for name := range can {
		t.Errorf("%q is no promise", name)
	}
}

func otherMutants() []mutant {
	type settlement = queue.Settlement
	onDead := func(f func(s *bent, ctx context.Context, m *queue.Message, d settlement) error) func(*bent) {
		return func(s *bent) {
			s.deadLetter = func(ctx context.Context, m *queue.Message, d settlement) error { return f(s, ctx, m, d) }
		}
	}
	return []mutant{
		{
			"a dead letter without a copy", "dead letter",
			onDead(func(s *bent, ctx context.Context, m *queue.Message, _ settlement) error {
				return s.src.Ack(ctx, m)
			}), nil,
		},
		{
			"a dead letter that is not removed", "dead letter",
			onDead(func(s *bent, ctx context.Context, m *queue.Message, d settlement) error {
				copied := healthy{s.bed.q.Source()}
				if err := s.src.Nack(ctx, m, 0); err != nil {
					return err
				}
				again, err := copied.Receive(ctx, 1)
				if err != nil {
					return err
				}
				body := memoryOf(again[0])
				if err := copied.DeadLetter(ctx, again[0], d); err != nil {
					return err
				}
				s.bed.q.Send(body)
				return nil
			}), nil,
		},
		{
			"a dead letter without its reason", "dead letter",
			onDead(func(s *bent, ctx context.Context, m *queue.Message, _ settlement) error {
				return s.src.DeadLetter(ctx, m, settlement{})
			}), nil,
		},
		{
			"a dead letter without its identity", "dead letter",
			onDead(func(s *bent, ctx context.Context, m *queue.Message, d settlement) error {
				d.Identity = ""
				return s.src.DeadLetter(ctx, m, d)
			}), nil,
		},
		{"a dead letter loses attributes", "dead letter", nil, func(b *bed) {
			b.deads = func(dead []adaptertest.DeadLetter) []adaptertest.DeadLetter {
				for i := range dead {
					dead[i].Message.Attributes = nil
				}
				return dead
			}
		}},
		{
			"removed before it is copied", "dead letter fails",
			onDead(func(s *bent, ctx context.Context, m *queue.Message, d settlement) error {
				if s.bed.deadBroken {
					return errors.Join(s.src.Ack(ctx, m), errors.New("there is no room for the copy"))
				}
				return s.src.DeadLetter(ctx, m, d)
			}), nil,
		},
		{
			"a copy that failed is no error", "dead letter fails",
			onDead(func(s *bent, ctx context.Context, m *queue.Message, d settlement) error {
				if s.bed.deadBroken {
					return nil
				}
				return s.src.DeadLetter(ctx, m, d)
			}), nil,
		},
		{"no redelivery", "max redelivery", func(s *bent) {
			s.redelivery = func(context.Context) (time.Duration, error) { return 0, nil }
		}, nil},
		{"another redelivery", "max redelivery", func(s *bent) {
			s.redelivery = func(context.Context) (time.Duration, error) { return time.Hour, nil }
		}, nil},
		{"a check that fails", "check", func(s *bent) {
			s.check = func(context.Context) error { return errors.New("the queue is not there") }
		}, nil},
		{"a check that receives", "check", func(s *bent) {
			s.check = func(ctx context.Context) error {
				msgs, err := s.src.Receive(ctx, 1)
				for _, m := range msgs {
					err = errors.Join(err, s.src.Nack(ctx, m, 0))
				}
				return err
			}
		}, nil},
		{"never polled", "last poll", func(s *bent) { s.lastPoll = func() time.Time { return time.Time{} } }, nil},
		{"polled from the start", "last poll", func(s *bent) { s.lastPoll = time.Now }, nil},
		{"polled when something came", "last poll", func(s *bent) {
			var last atomic.Pointer[time.Time]
			onMessages(func(*queue.Message) {
				now := time.Now()
				last.Store(&now)
			})(s)
			s.lastPoll = func() (t time.Time) {
				if p := last.Load(); p != nil {
					t = *p
				}
				return t
			}
		}, nil},
		{"a negative window", "window", func(s *bent) { s.window = func() time.Duration { return -1 } }, nil},
		{"what is left is acked", "abandon", func(s *bent) { s.abandon = s.src.Ack }, nil},
		{"a panic", "check", func(s *bent) { s.check = func(context.Context) error { panic("oh") } }, nil},
		{"a goroutine stays", "no goroutine", leaks, nil},
		{"a goroutine stays after a canceled receive", "no goroutine", leaksAfterCancel, nil},
	}
}

func leaks(s *bent) {
	var once sync.Once
	onMessages(func(*queue.Message) {
		once.Do(func() { go func() { <-s.bed.end.Done() }() })
	})(s)
}

func leaksAfterCancel(s *bent) {
	onReceive(func(ctx context.Context, limit int, receive next) ([]*queue.Message, error) {
		msgs, err := receive(ctx, limit)
		if err != nil {
			go func() { <-s.bed.end.Done() }()
		}
		return msgs, err
	})(s)
}

// onMessages changes what Receive returns.
func onMessages(f func(m *queue.Message)) func(*bent) {
	return func(s *bent) {
		receive := s.receive
		s.receive = func(ctx context.Context, limit int) ([]*queue.Message, error) {
			msgs, err := receive(ctx, limit)
			for _, m := range msgs {
				f(m)
			}
			return msgs, err
		}
	}
}

func contentMutants() []mutant {
	text := func(f func(string) string) func(*bent) {
		return onMessages(func(m *queue.Message) { m.Body = []byte(f(string(m.Body))) })
	}
	attribute := func(f func(a *queue.Attribute)) func(*bent) {
		return onMessages(func(m *queue.Message) {
			for i := range m.Attributes {
				f(&m.Attributes[i])
			}
		})
	}
	return []mutant{
		{"bodies are trimmed", "body exact", text(strings.TrimSpace), nil},
		{
			"bodies are composed", "body exact",
			text(func(s string) string { return strings.ReplaceAll(s, "e\u0301", "é") }), nil,
		},
		{
			"the byte order mark is dropped", "body exact",
			text(func(s string) string { return strings.TrimPrefix(s, "\ufeff") }), nil,
		},
		{
			"lines end in one way", "body exact",
			text(func(s string) string { return strings.ReplaceAll(s, "\r\n", "\n") }), nil,
		},
		{
			"bodies are made valid text", "bytes exact",
			text(func(s string) string { return strings.ToValidUTF8(s, "\ufffd") }), nil,
		},
		{
			"bodies end at a zero byte", "bytes exact",
			text(func(s string) string { s, _, _ = strings.Cut(s, "\x00"); return s }), nil,
		},
		{"nil is empty", "empty bodies", text(func(s string) string { return s }), nil},
		{
			"attributes are lost", "attributes exact|same message",
			onMessages(func(m *queue.Message) { m.Attributes = nil }), nil,
		},
		{"bytes are text", "attributes exact", attribute(func(a *queue.Attribute) { a.Binary = false }), nil},
		{
			"values are cut at a zero byte", "attributes exact",
			attribute(func(a *queue.Attribute) { a.Value, _, _ = bytes.Cut(a.Value, []byte{0}) }), nil,
		},
		{
			"names lose their case", "attributes exact",
			attribute(func(a *queue.Attribute) { a.Name = strings.ToLower(a.Name) }), nil,
		},
		{
			"ten attributes are enough", "many attributes",
			onMessages(func(m *queue.Message) { m.Attributes = m.Attributes[:min(10, len(m.Attributes))] }), nil,
		},
		{"bodies are cut", "large body", text(func(s string) string { return s[:min(len(s), 128<<10)] }), nil},
		{"parts of long bodies change places", "large body", text(func(s string) string {
			const part = 100 << 10
			if len(s) <= part {
				return s
			}
			return s[part:] + s[:part]
		}), nil},
		{
			"values are cut", "long values",
			attribute(func(a *queue.Attribute) { a.Value = a.Value[:min(len(a.Value), 300)] }), nil,
		},
		{"empty values are dropped", "empty values", onMessages(func(m *queue.Message) {
			var some []queue.Attribute
			for _, a := range m.Attributes {
				if len(a.Value) > 0 {
					some = append(some, a)
				}
			}
			m.Attributes = some
		}), nil},
		{"slices are kept", "no aliases", keepsSlices, nil},
		{"a new id at redelivery", "same message", onMessages(func(m *queue.Message) {
			if m.ReceiveCount > 1 {
				m.ID += "-again"
			}
		}), nil},
		{"the time is that of receipt", "same message|sent at", onMessages(func(m *queue.Message) {
			m.SentAt = time.Now()
			if m.ReceiveCount > 1 {
				m.SentAt = m.SentAt.Add(time.Second)
			}
		}), nil},
		{"the group is lost", "group order|same message", onMessages(func(m *queue.Message) { m.Group = "" }), nil},
		{
			"the group is lost at redelivery", "same message|group waits|group nacked|group crash",
			onMessages(func(m *queue.Message) {
				if m.ReceiveCount > 1 {
					m.Group = ""
				}
			}), nil,
		},
		{"receives are not counted", "receives", onMessages(func(m *queue.Message) { m.ReceiveCount = 1 }), nil},
	}
}

// keepsSlices hands out the slices of the first delivery at each later one.
func keepsSlices(s *bent) {
	var mu sync.Mutex
	first := map[string]*queue.Message{}
	onMessages(func(m *queue.Message) {
		mu.Lock()
		defer mu.Unlock()
		if was := first[m.ID]; was != nil {
			m.Body, m.Attributes = was.Body, was.Attributes
		}
		first[m.ID] = m
	})(s)
}
