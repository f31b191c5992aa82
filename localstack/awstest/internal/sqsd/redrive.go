package sqsd

import (
	"encoding/json"
	"strconv"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

// redrivePolicy is a queue's redrive policy. A Count of 0 means none.
type redrivePolicy struct {
	Target string `json:"deadLetterTargetArn"`
	Count  int    `json:"maxReceiveCount"`
}

// parseRedrivePolicy takes the count as a number or as a string.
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

// queueByARN returns a queue, or nil. The caller holds mu.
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

// deadLetterIfExhausted moves a message to the dead-letter queue if it has used up its receives,
// and reports whether it did.
//
// The message keeps its id, attributes and receive count. On a standard queue it also keeps its send time, so it
// expires as if it had never moved. On a FIFO queue its id replaces its deduplication id, so two messages that once
// shared one are both kept.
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

// startMessageMoveTask redrives dead letters. It finishes at once, whatever rate was requested.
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
			continue // nowhere to go, or somebody has it
		}
		source.remove(m)
		h.enqueueRedriven(to, m, now)
	}
	return moveTaskOutput{handle}, nil
}

// moveTaskSourceAndTarget returns the queues of a move. A nil target sends each message back to its origin.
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

// enqueueRedriven puts a redriven message into a queue as a new one: with a new id, a new time of sending,
// and a count of 0.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-configure-dead-letter-queue-redrive.html
func (s *Server) enqueueRedriven(to *queue, m *message, now time.Time) {
	fresh := &message{
		id: s.newID(now), body: m.body, attributes: m.attributes, senderSystemAttributes: m.senderSystemAttributes,
		group: m.group, dedupID: m.dedupID,
		seq: s.serial, sentAt: now, visibleAt: now.Add(to.durationAttribute("DelaySeconds")),
	}
	to.insert(fresh, now)
}
