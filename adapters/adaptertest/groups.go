package adaptertest

import (
	"slices"
	"time"

	"github.com/claimonce/claimonce/queue"
)

// groupCases checks ordering within a message group, such as an SQS FIFO group or the Kafka records that share a key.
// The head of a group is its oldest unacked message.
func groupCases() []contractCase {
	return []contractCase{
		{"group order", "messages in a group arrive in the order they were sent, with Group set", testGroupOrder},
		{
			"group waits",
			"a group is blocked while its oldest message is hidden, and that message is redelivered first",
			testHeldMessageBlocksGroup,
		},
		{"group nacked", "nacking a group's messages from oldest to newest preserves their order", testGroupNacked},
		{"group next", "a group's next message arrives once the previous one is acked", testAckUnblocksGroup},
		{"group crash", "after a crash, held messages are redelivered first and in group order", testGroupCrash},
		{"groups apart", "groups do not block each other", testGroupsIndependent},
	}
}

func (r *caseRunner) skipUnlessGroups() {
	r.skipUnless(r.harness.OrderedGroups, "the queue does not support ordered groups")
}

// wantMessageGroup checks that msgs belong to group. A message redelivered without its group could be processed out of
// order.
func (r *caseRunner) wantMessageGroup(group string, msgs ...*queue.Message) {
	if r.queue.GroupOf != nil {
		group = r.queue.GroupOf(group)
	}
	for _, m := range msgs {
		if m.Group != group {
			r.Errorf("got group %q for message %s, want %q", m.Group, m.ID, group)
		}
	}
}

func testGroupOrder(t *caseRunner) {
	t.skipUnlessGroups()
	w := t.newWorker()
	sent := t.sendToGroup("g", 24)
	if got := w.ackGroupInOrder("g", len(sent)); !slices.Equal(got, sent) {
		t.Errorf("got %v, want %v", got, sent)
	}
}

// ackGroupInOrder receives n messages from group in batches of varying size, acks them in order, and returns their IDs.
func (s *sourceUnderTest) ackGroupInOrder(group string, n int) (got []string) {
	limits := []int{10, 1, 4}
	for len(got) < n {
		msgs, err := s.receive(s.t.ctx, min(limits[0], n-len(got)), s.t.harness.VisibilityTimeout+brokerDelayTolerance)
		if err != nil {
			s.t.Fatalf("got %v and then %v, want %d messages", got, err, n)
		}
		s.t.wantMessageGroup(group, msgs...)
		got = append(got, messageIDs(msgs)...)
		s.ack(msgs...)
		limits = append(limits[1:], limits[0])
	}
	return got
}

func testHeldMessageBlocksGroup(t *caseRunner) {
	t.skipUnlessGroups()
	w, other := t.newWorkerPair()
	sent := t.sendToGroup("g", 2)
	before := time.Now()
	head := w.receiveOne()
	other.wantNoMessageUntil(before.Add(t.harness.VisibilityTimeout / 2))
	before = time.Now()
	w.nack(head, t.harness.VisibilityTimeout)
	other.wantNoMessageUntil(before.Add(t.harness.VisibilityTimeout / 2))
	for _, id := range sent {
		m := other.receiveOne()
		if m.ID != id {
			t.Errorf("got %s, want %s", m.ID, id)
		}
		t.wantMessageGroup("g", m)
		other.ack(m)
	}
}

func testGroupNacked(t *caseRunner) {
	t.skipUnlessGroups()
	w, other := t.newWorkerPair()
	sent := t.sendToGroup("g", 6)
	// Call Receive only once, because a source may withhold the rest of a group until the head is settled.
	msgs, err := w.receive(t.ctx, len(sent), brokerDelayTolerance)
	if got := messageIDs(msgs); err != nil || !slices.Equal(got, sent[:len(got)]) {
		t.Fatalf("got %v and %v, want a prefix of %v", got, err, sent)
	}
	before := time.Now()
	delay := 2 * time.Second // only the head is delayed
	for _, m := range msgs {
		w.nack(m, delay)
		delay = 0
	}
	var got []string
	for range sent {
		m := other.receiveOne()
		got = append(got, m.ID)
		t.wantMessageGroup("g", m)
		t.wantMinElapsed(before, 2*time.Second)
		other.ack(m)
	}
	if !slices.Equal(got, sent) {
		t.Errorf("got %v after the nacks, want %v", got, sent)
	}
}

func testAckUnblocksGroup(t *caseRunner) {
	t.skipUnlessGroups()
	w, other := t.newWorkerPair()
	sent := t.sendToGroup("g", 2)
	head := w.receiveOne()
	stop := w.startHeartbeat(head)
	defer stop()
	next := other.receiveOneAsync()
	sleep(t.harness.Resolution)
	select {
	case msgs := <-next:
		t.Fatalf("got %v while the head %s was held", messageIDs(msgs), head.ID)
	default:
	}
	stop()
	w.extendIfSupported(head) // Give the ack a full visibility timeout to complete.
	before := time.Now()
	w.ack(head)
	msgs := <-next
	t.wantMinElapsed(before, 0)
	if len(msgs) != 1 || msgs[0].ID != sent[1] {
		t.Errorf("got %v after the ack of %s, want %s", messageIDs(msgs), head.ID, sent[1])
	}
	other.ack(msgs...)
}

func testGroupCrash(t *caseRunner) {
	t.skipUnlessGroups()
	w := t.newWorker()
	sent := t.sendToGroup("g", 8)
	msgs, err := w.receive(t.ctx, 6, brokerDelayTolerance) // only one Receive, as in testGroupNacked
	if got := messageIDs(msgs); err != nil || !slices.Equal(got, sent[:len(got)]) {
		t.Fatalf("got %v and %v, want a prefix of %v", got, err, sent)
	}
	w.ack(msgs[0])
	w.crash()
	want, other := sent[1:], t.newWorker()
	got := other.ackGroupInOrder("g", 1)
	if t.harness.OffsetBased && got[0] == sent[0] { // The crash happened before the ack was committed.
		got = other.ackGroupInOrder("g", 1)
	}
	if got = append(got, other.ackGroupInOrder("g", len(want)-1)...); !slices.Equal(got, want) {
		t.Errorf("got %v after the crash, want %v", got, want)
	}
}

func testGroupsIndependent(t *caseRunner) {
	t.skipUnlessGroups()
	w, other := t.newWorkerPair()
	sent := map[string][]string{"a": t.sendToGroup("a", 2), "b": t.sendToGroup("b", 2)}
	head := w.receiveOne()
	blocked, unblocked := "b", "a"
	if slices.Contains(sent[unblocked], head.ID) {
		blocked, unblocked = unblocked, blocked
	}
	stop := w.startHeartbeat(head)
	defer stop()
	for _, id := range sent[unblocked] {
		m := other.receiveOne()
		if m.ID != id {
			t.Fatalf("got %s while %s is held, want %s from the other group, which should not be blocked",
				m.ID, head.ID, id)
		}
		other.ack(m)
	}
	stop()
	w.ack(head)
	if m := other.receiveOne(); m.ID != sent[blocked][1] {
		t.Errorf("got %s, want %s", m.ID, sent[blocked][1])
	} else {
		other.ack(m)
	}
}
