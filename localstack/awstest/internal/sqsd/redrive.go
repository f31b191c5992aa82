package sqsd

import (
	"encoding/json"
	"strconv"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

// redrivePolicy is a parsed RedrivePolicy attribute. Count is 0 if the queue has no policy.
type redrivePolicy struct {
	Target string `json:"deadLetterTargetArn"`
	Count  int    `json:"maxReceiveCount"`
}

// parseRedrivePolicy parses a RedrivePolicy attribute, accepting maxReceiveCount as either a number or a string.
func parseRedrivePolicy(policy string) (redrivePolicy, error) {
	if policy == "" {
		return redrivePolicy{}, nil
	}
	var raw struct {
		Target string      `json:"deadLetterTargetArn"`
		Count  json.Number `json:"maxReceiveCount"`
	}
	if err := json.Unmarshal([]byte(policy), &raw); err != nil {
		return redrivePolicy{}, err
	}
	n, err := raw.Count.Int64()
	return redrivePolicy{raw.Target, int(n)}, err
}

// queueByARN returns the queue with the given ARN, or nil if there is none. The caller holds mu.
func (s *Server) queueByARN(arn string) *queue {
	rest, name := cutLast(arn, ':')
	if q := s.queues[name]; q != nil && s.queueARN(name) == rest+":"+name {
		return q
	}
	return nil
}

func (s *Server) checkRedrivePolicy(q *queue, policy string) (string, *wire.Error) {
	bad := func(reason string) *wire.Error { return invalidValueError(policy, "RedrivePolicy", "%s", reason) }
	r, err := parseRedrivePolicy(policy)
	if err != nil || r.Count < 1 || r.Count > maxReceiveCount {
		return "", bad("It must be JSON with deadLetterTargetArn and maxReceiveCount; " +
			"valid values of maxReceiveCount are from 1 to 1000 both inclusive.")
	}
	target := s.queueByARN(r.Target)
	switch {
	case target == nil:
		return "", bad("Dead letter target does not exist.")
	case target.fifo != q.fifo:
		return "", bad("Dead-letter queue must be same type of queue as the source.")
	}
	canonical, err := json.Marshal(r)
	if err != nil {
		return "", bad(err.Error())
	}
	return string(canonical), nil
}

// deadLetterIfExhausted moves m to the dead-letter queue if it has reached maxReceiveCount, and reports whether it did.
//
// The message keeps its ID, attributes and receive count. On a standard queue it also keeps its sent timestamp, so the
// move does not restart its retention period. On a FIFO queue the message ID becomes the deduplication ID, so two
// messages that originally had the same deduplication ID are both kept.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/setting-up-dead-letter-queue-retention.html
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-configure-dead-letter-queue-redrive.html
func (s *Server) deadLetterIfExhausted(q *queue, m *message, now time.Time) bool {
	if q.redrive.Count == 0 || m.receiveCount < q.redrive.Count {
		return false
	}
	target := s.queueByARN(q.redrive.Target)
	if target == nil || target == q {
		return false
	}
	q.remove(m)
	s.serial++
	moved := *m
	moved.seq = s.serial
	moved.visibleAt = now
	moved.handle = ""
	moved.sourceQueueARN = s.queueARN(q.name)
	if q.fifo {
		moved.sentAt = now
		moved.dedupID = m.id
	}
	target.insert(&moved, now)
	return true
}

type moveTaskInput struct {
	SourceArn                    string
	DestinationArn               string
	MaxNumberOfMessagesPerSecond *int
}

type moveTaskOutput struct {
	TaskHandle string
}

// startMessageMoveTask redrives dead letters. It finishes immediately, regardless of the requested rate.
func (h apiHandler) startMessageMoveTask(in moveTaskInput) (any, *wire.Error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	source, target, err := h.moveTaskSourceAndTarget(in)
	if err != nil {
		return nil, err
	}
	if rate := in.MaxNumberOfMessagesPerSecond; rate != nil && (*rate < 1 || *rate > 500) {
		return nil, invalidValueError(*rate, "MaxNumberOfMessagesPerSecond", "Must be between 1 and 500, if provided.")
	}
	now := time.Now()
	h.serial++
	handle := "move-" + strconv.FormatInt(h.serial, 10)
	for _, m := range source.liveMessages(now) {
		to := target
		if to == nil {
			to = h.queueByARN(m.sourceQueueARN)
		}
		if to == nil || m.visibleAt.After(now) {
			continue // the message has no destination, or is in flight or delayed
		}
		source.remove(m)
		h.enqueueRedriven(to, m, now)
	}
	return moveTaskOutput{handle}, nil
}

// moveTaskSourceAndTarget returns the source and target queues of a move task. A nil target means that each message
// goes back to the queue it came from.
func (s *Server) moveTaskSourceAndTarget(in moveTaskInput) (source, target *queue, apiErr *wire.Error) {
	if in.SourceArn == "" {
		return nil, nil, missingParameterError("SourceArn")
	}
	if source = s.queueByARN(in.SourceArn); source == nil {
		return nil, nil, apiError("ResourceNotFoundException",
			"The resource that you specified for the SourceArn parameter doesn't exist.")
	}
	isTarget := false
	for _, q := range s.queues {
		isTarget = isTarget || q.redrive.Target == in.SourceArn
	}
	if !isTarget {
		return nil, nil, apiError("InvalidParameterValue", "Source queue must be configured as a Dead Letter Queue.")
	}
	if in.DestinationArn == "" {
		return source, nil, nil
	}
	if target = s.queueByARN(in.DestinationArn); target == nil {
		return nil, nil, apiError("ResourceNotFoundException",
			"The resource that you specified for the DestinationArn parameter doesn't exist.")
	}
	if target == source || target.fifo != source.fifo {
		return nil, nil, invalidValueError(in.DestinationArn, "DestinationArn",
			"It must be another queue of the same type.")
	}
	return source, target, nil
}

// enqueueRedriven enqueues a redriven message as a new message, with a new ID, a new sent timestamp and a receive count
// of 0.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-configure-dead-letter-queue-redrive.html
func (s *Server) enqueueRedriven(to *queue, m *message, now time.Time) {
	fresh := &message{
		id: s.newID(now), body: m.body, attributes: m.attributes, senderSystemAttributes: m.senderSystemAttributes,
		group: m.group, dedupID: m.dedupID,
		seq: s.serial, sentAt: now, visibleAt: now.Add(to.durationAttribute("DelaySeconds")),
	}
	to.insert(fresh, now)
}
