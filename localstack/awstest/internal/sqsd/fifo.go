package sqsd

import (
	"cmp"
	"slices"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

// messageGroup is the messages of one MessageGroupId of a FIFO queue.
type messageGroup struct {
	list []*message // in the order of arrival
	turn int64      // Groups with a lower turn are served first.
}

// moveGroupToBack puts a group behind all others. In tests on SQS, a group whose first message has returned, or was
// deleted, comes after the groups that were waiting, even if their messages are younger.
func (q *queue) moveGroupToBack(g *messageGroup) {
	q.turns++
	g.turn = q.turns
}

func (q *queue) addToGroup(m *message) {
	g := q.groups[m.group]
	if g == nil {
		g = &messageGroup{}
		q.groups[m.group] = g
	}
	g.list = append(g.list, m)
}

func (q *queue) removeFromGroup(m *message) {
	g := q.groups[m.group]
	if g.list[0] == m {
		q.moveGroupToBack(g)
	}
	if i := slices.Index(g.list, m); i >= 0 {
		g.list = slices.Delete(g.list, i, i+1)
	}
	if len(g.list) == 0 {
		delete(q.groups, m.group)
	}
}

// deliverableGroups lists the groups that can deliver a message, in the order of their turns.
// A hidden message blocks the later messages of its group.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/using-messagegroupid-property.html
//
// The page suggests that a returned first message waits for later messages that are still in flight. Recorded SQS
// responses show it is delivered at once, which is also the harder case for a consumer.
func (q *queue) deliverableGroups(now time.Time) []*messageGroup {
	var out []*messageGroup
	for _, g := range q.groups {
		if !g.list[0].visibleAt.After(now) {
			out = append(out, g)
		}
	}
	slices.SortFunc(out, func(a, b *messageGroup) int { return cmp.Compare(a.turn, b.turn) })
	return out
}

// dedupInterval is how long a send is remembered, even after its message is deleted.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/using-messagededuplicationid-property.html
const dedupInterval = 5 * time.Minute

// fifoDedupCache remembers the sends of the last five minutes.
type fifoDedupCache struct {
	byKey map[string]dedupCacheEntry
	order []dedupCacheEntry // by time
}

type dedupCacheEntry struct {
	key string
	m   *message // id and sequence are read; it may be gone from the queue
	at  time.Time
}

func (c *fifoDedupCache) find(key string, now time.Time) *message {
	c.evictExpired(now)
	return c.byKey[key].m
}

func (c *fifoDedupCache) add(key string, m *message, now time.Time) {
	if c.byKey == nil {
		c.byKey = map[string]dedupCacheEntry{}
	}
	rec := dedupCacheEntry{key, m, now}
	c.byKey[key] = rec
	c.order = append(c.order, rec)
}

func (c *fifoDedupCache) evictExpired(now time.Time) {
	n := 0
	for n < len(c.order) && now.Sub(c.order[n].at) >= dedupInterval {
		delete(c.byKey, c.order[n].key)
		n++
	}
	c.order = slices.Delete(c.order, 0, n)
}

// dedupKey is what a send is recognised by: in the whole queue, or in its group if the queue says so.
func (q *queue) dedupKey(m *message) string {
	if q.attributes["DeduplicationScope"] == "messageGroup" {
		return m.group + " " + m.dedupID // neither can contain a space
	}
	return m.dedupID
}

// cachedReceiveAttempt is a FIFO queue's response to a ReceiveRequestAttemptId.
type cachedReceiveAttempt struct {
	at       time.Time
	messages []receiveAttemptMessage
}

type receiveAttemptMessage struct {
	m         *message
	handle    string
	visibleAt time.Time // as first returned, to detect later changes
}

// checkAttemptID validates the receive attempt id.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_ReceiveMessage.html#API_ReceiveMessage_RequestSyntax
func (in receiveInput) checkAttemptID() *wire.Error {
	if len(in.ReceiveRequestAttemptID) > maxIDLength {
		return invalidValueError(in.ReceiveRequestAttemptID, "ReceiveRequestAttemptId",
			"It can have at most 128 characters.")
	}
	return nil
}

// replayReceiveAttempt gives a retried call the same messages and handles as the first,
// and restarts their visibility timeout.
// This works for five minutes, while all of them are in flight and unchanged. Otherwise the call counts as new.
func (q *queue) replayReceiveAttempt(p *longPoll, now time.Time) []*message {
	a, known := q.attempts[p.in.ReceiveRequestAttemptID]
	if !known || now.Sub(a.at) >= dedupInterval {
		return nil
	}
	var got []*message
	for _, t := range a.messages {
		if q.byID[t.m.id] != t.m || !t.m.inFlight || t.m.handle != t.handle || !t.m.visibleAt.Equal(t.visibleAt) {
			return nil
		}
		got = append(got, t.m)
	}
	for i, m := range got {
		m.visibleAt = now.Add(p.visibility)
		a.messages[i].visibleAt = m.visibleAt
		q.placeInHeap(m, now)
	}
	q.wakePolls()
	return got
}

// cacheReceiveAttempt stores an attempt, and forgets those older than five minutes.
func (q *queue) cacheReceiveAttempt(p *longPoll, got []*message, now time.Time) {
	id := p.in.ReceiveRequestAttemptID
	if !q.fifo || id == "" || len(got) == 0 {
		return
	}
	for old, a := range q.attempts {
		if now.Sub(a.at) >= dedupInterval {
			delete(q.attempts, old)
		}
	}
	a := cachedReceiveAttempt{at: now}
	for _, m := range got {
		a.messages = append(a.messages, receiveAttemptMessage{m, m.handle, m.visibleAt})
	}
	if q.attempts == nil {
		q.attempts = map[string]cachedReceiveAttempt{}
	}
	q.attempts[id] = a
}
