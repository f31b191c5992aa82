package sqsd

import (
	"container/heap"
	"context"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

type receiveInput struct {
	QueueUrl                    string
	AttributeNames              []string
	MessageSystemAttributeNames []string
	MessageAttributeNames       []string
	MaxNumberOfMessages         *int
	VisibilityTimeout           *int
	WaitTimeSeconds             *int
	ReceiveRequestAttemptID     string `json:"ReceiveRequestAttemptId"`
}

func (in receiveInput) check() *wire.Error {
	for _, p := range []struct {
		name      string
		value     *int
		low, high int
	}{
		{"MaxNumberOfMessages", in.MaxNumberOfMessages, 1, maxBatch},
		{"VisibilityTimeout", in.VisibilityTimeout, 0, maxVisibilitySeconds},
		{"WaitTimeSeconds", in.WaitTimeSeconds, 0, maxWaitSeconds},
	} {
		if p.value != nil && (*p.value < p.low || *p.value > p.high) {
			return invalidValueError(*p.value, p.name, "Must be between %d and %d, if provided.", p.low, p.high)
		}
	}
	if err := in.checkAttemptID(); err != nil {
		return err
	}
	return in.checkAttributeNames()
}

// longPoll holds the state of one ReceiveMessage call. Parameters that the request omits default to the queue's
// settings at the start of the poll.
type longPoll struct {
	in         receiveInput
	limit      int
	visibility time.Duration
	deadline   time.Time // when to stop waiting and return an empty response
	long       bool
}

// receiveMessage waits until messages are available, the wait time expires, or the client disconnects.
func (h apiHandler) receiveMessage(ctx context.Context, in receiveInput) (any, *wire.Error) {
	if err := in.check(); err != nil {
		return nil, err
	}
	p := &longPoll{in: in}
	for ctx.Err() == nil { // receiving for a disconnected client would hide a message that nobody processes
		got, changed, next, err := h.tryReceive(p)
		if err != nil {
			return nil, err
		}
		now := time.Now()
		if len(got) > 0 || !now.Before(p.deadline) {
			return receiveOutput{got}, nil
		}
		if next.IsZero() || next.After(p.deadline) {
			next = p.deadline
		}
		timer := time.NewTimer(next.Sub(now))
		select {
		case <-changed:
		case <-timer.C:
		case <-ctx.Done():
		}
		timer.Stop()
	}
	return receiveOutput{}, nil
}

// tryReceive receives visible messages without waiting. If there are none, the caller should try again when the changed
// channel is closed or when the time reaches next.
func (s *Server) tryReceive(
	p *longPoll,
) (got []receivedMessage, changed <-chan struct{}, next time.Time, apiErr *wire.Error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	q, apiErr := s.queueByURL(p.in.QueueUrl)
	if apiErr != nil {
		return nil, nil, time.Time{}, apiErr
	}
	now := time.Now()
	if p.deadline.IsZero() {
		p.start(q, now)
	}
	q.makeDueMessagesVisible(now)
	limit := min(p.limit, s.maxInFlight-q.inFlight)
	if limit <= 0 && !q.fifo && !p.long {
		return nil, nil, time.Time{}, apiError("OverLimit", "Too many messages are in flight: at most %d can be.",
			s.maxInFlight)
	}
	list := q.replayReceiveAttempt(p, now)
	if len(list) == 0 {
		list = s.takeMessages(q, limit, p.visibility, now)
		q.cacheReceiveAttempt(p, list, now)
	}
	for _, m := range list {
		got = append(got, m.toReceived(q, p.in, s.account))
	}
	return got, q.pollWakeupChan(), q.nextVisibleAt(), nil
}

func (p *longPoll) start(q *queue, now time.Time) {
	wait := q.durationAttribute("ReceiveMessageWaitTimeSeconds")
	if p.in.WaitTimeSeconds != nil {
		wait = time.Duration(*p.in.WaitTimeSeconds) * time.Second
	}
	p.deadline = now.Add(wait)
	p.long = wait > 0
	p.visibility = q.durationAttribute("VisibilityTimeout")
	if p.in.VisibilityTimeout != nil {
		p.visibility = time.Duration(*p.in.VisibilityTimeout) * time.Second
	}
	p.limit = 1
	if p.in.MaxNumberOfMessages != nil {
		p.limit = *p.in.MaxNumberOfMessages
	}
}

// maxInFlight is the maximum number of in-flight messages per queue. At the limit, a short poll of a standard queue
// fails, and other polls return no messages.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/quotas-queues.html
const maxInFlight = 120_000

// takeMessages marks up to limit messages as received and returns them. The caller must hold mu and must have called
// makeDueMessagesVisible.
func (s *Server) takeMessages(q *queue, limit int, visibility time.Duration, now time.Time) []*message {
	var got []*message
	if q.fifo {
		got = s.takeFIFOMessages(q, limit, visibility, now)
	} else {
		for len(got) < limit && q.ready.Len() > 0 {
			m := heap.Pop(&q.ready).(*message) //nolint:forcetypeassert // the heap holds nothing else
			if s.deliverOrDeadLetter(q, m, visibility, now) {
				got = append(got, m)
			}
		}
	}
	// Put the messages back in a heap only after taking all of them. Otherwise a visibility timeout of 0 would let the
	// same message be taken repeatedly.
	for _, m := range got {
		q.placeInHeap(m, now)
	}
	return got
}

// takeFIFOMessages takes as many messages as possible from one group before moving on to the next.
func (s *Server) takeFIFOMessages(q *queue, limit int, visibility time.Duration, now time.Time) []*message {
	var got []*message
	for _, g := range q.deliverableGroups(now) {
		for _, m := range slices.Clone(g.list) {
			if len(got) == limit {
				return got
			}
			if m.visibleAt.After(now) {
				break // m is still hidden, and later messages in its group must not overtake it
			}
			if s.deliverOrDeadLetter(q, m, visibility, now) {
				got = append(got, m)
			}
		}
	}
	return got
}

// deliverOrDeadLetter marks m as received and returns true. It returns false if m was instead dropped because its
// retention period expired, or moved to the dead-letter queue.
func (s *Server) deliverOrDeadLetter(q *queue, m *message, visibility time.Duration, now time.Time) bool {
	if q.isExpired(m, now) {
		q.remove(m)
		return false
	}
	if s.deadLetterIfExhausted(q, m, now) {
		return false
	}
	if m.receiveCount == 0 {
		m.firstReceivedAt = now
	}
	m.receiveCount++
	m.lastReceivedAt = now
	m.visibleAt = now.Add(visibility)
	m.handle = s.newReceiptHandle(q, m)
	q.markInFlight(m)
	return true
}

type receiveOutput struct {
	Messages []receivedMessage `json:",omitempty"`
}

// receivedMessage is a message in a ReceiveMessage response.
type receivedMessage struct {
	MessageID              string `json:"MessageId"`
	ReceiptHandle          string
	Body                   string
	MD5OfBody              string
	Attributes             map[string]string           `json:",omitempty"`
	MessageAttributes      map[string]messageAttribute `json:",omitempty"`
	MD5OfMessageAttributes string                      `json:",omitempty"` // covers only the returned attributes
}

// toReceived converts m for a ReceiveMessage response, including only the requested attributes.
func (m *message) toReceived(q *queue, in receiveInput, account string) receivedMessage {
	out := receivedMessage{
		MessageID:         m.id,
		ReceiptHandle:     m.handle,
		Body:              m.body,
		MD5OfBody:         md5Hex(m.body),
		MessageAttributes: map[string]messageAttribute{},
	}
	for name, a := range m.attributes {
		if isAttributeRequested(in.MessageAttributeNames, name) {
			out.MessageAttributes[name] = a
		}
	}
	out.MD5OfMessageAttributes = attributesMD5(out.MessageAttributes)
	names := slices.Concat(in.AttributeNames, in.MessageSystemAttributeNames)
	out.Attributes = m.systemAttributes(q, account)
	maps.DeleteFunc(out.Attributes, func(name, _ string) bool {
		return !slices.Contains(names, name) && !slices.Contains(names, "All")
	})
	return out
}

func (m *message) systemAttributes(q *queue, account string) map[string]string {
	all := map[string]string{
		"SenderId": account, "SentTimestamp": formatUnixMillis(m.sentAt),
		"ApproximateReceiveCount":          strconv.Itoa(m.receiveCount),
		"ApproximateFirstReceiveTimestamp": formatUnixMillis(m.firstReceivedAt),
	}
	if q.fifo {
		all["MessageDeduplicationId"] = m.dedupID
		all["SequenceNumber"] = m.sequenceNumber()
	}
	if m.group != "" {
		all["MessageGroupId"] = m.group
	}
	if m.sourceQueueARN != "" {
		all["DeadLetterQueueSourceArn"] = m.sourceQueueARN
	}
	for name, a := range m.senderSystemAttributes {
		all[name] = a.text()
	}
	return all
}

// checkAttributeNames rejects unknown names in MessageSystemAttributeNames. It does not check the older AttributeNames
// parameter, which may also contain the names of queue attributes.
func (in receiveInput) checkAttributeNames() *wire.Error {
	known := []string{
		"All", "SenderId", "SentTimestamp", "ApproximateReceiveCount",
		"ApproximateFirstReceiveTimestamp", "SequenceNumber",
		"MessageDeduplicationId", "MessageGroupId", "AWSTraceHeader", "DeadLetterQueueSourceArn",
	}
	for _, name := range in.MessageSystemAttributeNames {
		if !slices.Contains(known, name) {
			return apiError("InvalidAttributeName", "Unknown Attribute %s.", name)
		}
	}
	return nil
}

// isAttributeRequested reports whether any entry in names matches the attribute name. An entry can be an exact name, a
// prefix followed by ".*", or "All".
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_ReceiveMessage.html#SQS-ReceiveMessage-request-MessageAttributeNames
func isAttributeRequested(names []string, name string) bool {
	return slices.ContainsFunc(names, func(n string) bool {
		prefix, wild := strings.CutSuffix(n, ".*")
		return n == "All" || n == name || wild && strings.HasPrefix(name, prefix)
	})
}
