package sqsd

import (
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

// attempt is a FIFO queue's response to a ReceiveRequestAttemptId.
type attempt struct {
	at    time.Time
	taken []taken
}

type taken struct {
	m       *message
	handle  string
	visible time.Time // as first returned, to detect later changes
}

// checkAttempt validates the receive attempt id.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_ReceiveMessage.html#API_ReceiveMessage_RequestSyntax
func (in receiveInput) checkAttempt() *wire.Error {
	if len(in.ReceiveRequestAttemptID) > 128 {
		return badValue(in.ReceiveRequestAttemptID, "ReceiveRequestAttemptId", "It can have at most 128 characters.")
	}
	return nil
}

// repeated gives a retried call the same messages and handles as the first, and restarts their visibility timeout. This
// works for five minutes, while all of them are in flight and unchanged. Otherwise the call counts as new.
func (q *queue) repeated(p *poll, now time.Time) []*message {
	a, known := q.attempts[p.in.ReceiveRequestAttemptID]
	if !known || now.Sub(a.at) >= dedupInterval {
		return nil
	}
	var got []*message
	for _, t := range a.taken {
		if q.byID[t.m.id] != t.m || !t.m.flying || t.m.handle != t.handle || !t.m.visible.Equal(t.visible) {
			return nil
		}
		got = append(got, t.m)
	}
	for i, m := range got {
		m.visible = now.Add(p.visibility)
		a.taken[i].visible = m.visible
		q.place(m, now)
	}
	q.wake()
	return got
}

// remember stores an attempt, and forgets those older than five minutes.
func (q *queue) remember(p *poll, got []*message, now time.Time) {
	id := p.in.ReceiveRequestAttemptID
	if !q.fifo || id == "" || len(got) == 0 {
		return
	}
	for old, a := range q.attempts {
		if now.Sub(a.at) >= dedupInterval {
			delete(q.attempts, old)
		}
	}
	a := attempt{at: now}
	for _, m := range got {
		a.taken = append(a.taken, taken{m, m.handle, m.visible})
	}
	if q.attempts == nil {
		q.attempts = map[string]attempt{}
	}
	q.attempts[id] = a
}
