package worker

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/claimonce/claimonce/queue"
)

func inGroup(id string) *Delivery { return &Delivery{Message: &queue.Message{ID: id, Group: "g"}} }

// A lane that grows too long drops the positions of requeued messages. It must not drop a message that has since been
// redelivered.
func TestTrimmingLongLaneKeepsRedeliveredMessages(t *testing.T) {
	t.Parallel()
	var o laneSet
	l := o.add(inGroup("head"))
	for i := 1; i <= maxLanePositions; i++ {
		o.add(inGroup(strconv.Itoa(i)))
	}
	all := l.deliveries()
	for _, h := range all[1:maxLanePositions] {
		o.markRequeued(l, h, false, 0, time.Time{})
	}
	again := inGroup(all[maxLanePositions-1].Message.ID)
	o.add(again)
	o.markRequeued(l, all[maxLanePositions], false, 0, time.Time{})
	if !slices.Contains(l.deliveries(), again) {
		t.Error("the redelivered message was dropped from its lane, so it would never be acked")
	}
}

// A message waiting behind the head is dead-lettered instead of nacked if it is on its last delivery. It will not be
// redelivered, so later messages must not wait for it.
func TestDeadLetteredFollowerDoesNotBlockLaterMessages(t *testing.T) {
	t.Parallel()
	for disposition, want := range map[queue.Disposition]bool{queue.Nacked: true, queue.DeadLettered: false} {
		w, follower := &Worker{}, inGroup("follower")
		follower.w = w
		follower.lane = w.laneSet.add(follower)
		follower.settlement.Disposition = disposition
		w.recordRequeueLocked(follower)
		if _, _, early := w.laneSet.nextHead(w.laneSet.add(inGroup("later")), time.Now()); early != want {
			t.Errorf("follower %v: later message requeued: got %v, want %v", disposition, early, want)
		}
	}
}

func TestMessageWithoutIDIsAddedAtEndOfLane(t *testing.T) {
	t.Parallel()
	var o laneSet
	a, b, c := inGroup(""), inGroup(""), inGroup("")
	l := o.add(a)
	o.add(b)
	o.markRequeued(l, a, true, 0, time.Time{})
	o.add(c)
	if !slices.Equal(l.deliveries(), []*Delivery{b, c}) {
		t.Error("the newest message is not last in its lane")
	}
}

// A lane has no position for a message whose ack failed or that was last received by another worker. In that case the
// lane must follow the order in which the source delivers the messages.
func TestMessageWithoutLanePositionIsNotOvertaken(t *testing.T) {
	t.Parallel()
	for _, sameResponse := range []bool{true, false} {
		var o laneSet
		gone, first, second := inGroup("second"), inGroup("first"), inGroup("second")
		l := o.add(gone)
		o.markRequeued(l, gone, false, 0, time.Time{})
		if !sameResponse {
			first.requeueSeqAtPoll, first.Message.ReceiveCount, second.ReceivedAt = o.requeueSeq, 2, time.Unix(1, 0)
		}
		o.add(first)
		o.add(second)
		if !slices.Equal(l.deliveries(), []*Delivery{first, second}) {
			t.Errorf("same response: %v: the second message overtook the first", sameResponse)
		}
	}
}
