package sqsd

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

// messageGroup holds the messages in a FIFO queue that share a MessageGroupId.
type messageGroup struct {
	list []*message // in arrival order
	turn int64      // Groups with a lower turn are served first.
}

// moveGroupToBack makes g the last group to be served. Tests against real SQS show that when a group's first message
// becomes visible again or is deleted, the group is served after those already waiting, even if their messages are
// newer.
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

// deliverableGroups lists the groups that can deliver a message, in the order in which they should be served. A message
// that is delayed or in flight blocks the later messages in its group.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/using-messagegroupid-property.html
//
// That page suggests that when a group's first message becomes visible again, it waits for any later messages that are
// still in flight. Recorded SQS responses show that it is redelivered immediately, which is also the harder case for a
// consumer.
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

// dedupInterval is how long a FIFO queue remembers a deduplication ID, even if the message has been deleted.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/using-messagededuplicationid-property.html
const dedupInterval = 5 * time.Minute

// fifoDedupCache holds the messages sent in the last five minutes, so that a FIFO queue can detect duplicates.
type fifoDedupCache struct {
	byKey map[string]dedupCacheEntry
	order []dedupCacheEntry // oldest first
}

type dedupCacheEntry struct {
	key string
	m   *message // kept for its ID and sequence number; may no longer be in the queue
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
	entry := dedupCacheEntry{key, m, now}
	c.byKey[key] = entry
	c.order = append(c.order, entry)
}

func (c *fifoDedupCache) evictExpired(now time.Time) {
	n := 0
	for n < len(c.order) && now.Sub(c.order[n].at) >= dedupInterval {
		delete(c.byKey, c.order[n].key)
		n++
	}
	c.order = slices.Delete(c.order, 0, n)
}

// dedupKey returns the key used to detect duplicates of m. The key applies to the whole queue unless DeduplicationScope
// limits it to the message group.
func (q *queue) dedupKey(m *message) string {
	if q.attributes["DeduplicationScope"] == "messageGroup" {
		return m.group + " " + m.dedupID // neither can contain a space
	}
	return m.dedupID
}

// cachedReceiveAttempt records the messages that a FIFO queue returned for a ReceiveRequestAttemptId.
type cachedReceiveAttempt struct {
	at       time.Time
	messages []receiveAttemptMessage
}

type receiveAttemptMessage struct {
	m         *message
	handle    string
	visibleAt time.Time // the value set by the receive, used to detect later visibility changes
}

// checkAttemptID validates the ReceiveRequestAttemptId parameter.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_ReceiveMessage.html#API_ReceiveMessage_RequestSyntax
func (in receiveInput) checkAttemptID() *wire.Error {
	if len(in.ReceiveRequestAttemptID) > maxIDLength {
		return invalidValueError(in.ReceiveRequestAttemptID, "ReceiveRequestAttemptId",
			"It can have at most 128 characters.")
	}
	return nil
}

// replayReceiveAttempt returns the same messages and receipt handles for a retried receive as for the original, and
// restarts their visibility timeouts. A receive can be replayed for five minutes, provided that all of its messages are
// still in flight and unchanged. Otherwise the result is nil and the call is treated as a new receive.
func (q *queue) replayReceiveAttempt(p *longPoll, now time.Time) []*message {
	a, known := q.attempts[p.in.ReceiveRequestAttemptID]
	if !known || now.Sub(a.at) >= dedupInterval {
		return nil
	}
	var got []*message
	for _, r := range a.messages {
		if q.byID[r.m.id] != r.m || !r.m.inFlight || r.m.handle != r.handle || !r.m.visibleAt.Equal(r.visibleAt) {
			return nil
		}
		got = append(got, r.m)
	}
	for i, m := range got {
		m.visibleAt = now.Add(p.visibility)
		a.messages[i].visibleAt = m.visibleAt
		q.placeInHeap(m, now)
	}
	q.wakePolls()
	return got
}

// cacheReceiveAttempt saves the result of a receive for replay and evicts attempts older than five minutes.
func (q *queue) cacheReceiveAttempt(p *longPoll, got []*message, now time.Time) {
	id := p.in.ReceiveRequestAttemptID
	if !q.fifo || id == "" || len(got) == 0 {
		return
	}
	maps.DeleteFunc(q.attempts, func(_ string, a cachedReceiveAttempt) bool { return now.Sub(a.at) >= dedupInterval })
	a := cachedReceiveAttempt{at: now}
	for _, m := range got {
		a.messages = append(a.messages, receiveAttemptMessage{m, m.handle, m.visibleAt})
	}
	if q.attempts == nil {
		q.attempts = map[string]cachedReceiveAttempt{}
	}
	q.attempts[id] = a
}
