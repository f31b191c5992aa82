package sqsd

import (
	"strconv"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

type moveInput struct {
	SourceArn                    string
	DestinationArn               string
	MaxNumberOfMessagesPerSecond *int
}

type moveOutput struct {
	TaskHandle string
}

// startMove redrives dead letters. It finishes at once, whatever rate was requested.
func (s at) startMove(in moveInput) (any, *wire.Error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	source, target, err := s.ends(in)
	if err != nil {
		return nil, err
	}
	if rate := in.MaxNumberOfMessagesPerSecond; rate != nil && (*rate < 1 || *rate > 500) {
		return nil, badValue(*rate, "MaxNumberOfMessagesPerSecond", "Must be between 1 and 500, if provided.")
	}
	now := time.Now()
	s.serial++
	handle := "move-" + strconv.FormatInt(s.serial, 10)
	for _, m := range source.all(now) {
		to := target
		if to == nil {
			to = s.byARN(m.source)
		}
		if to == nil || m.visible.After(now) {
			continue // nowhere to go, or somebody has it
		}
		source.remove(m)
		s.arrive(to, m, now)
	}
	return moveOutput{handle}, nil
}

// ends returns the queues of a move. A nil target sends each message back to its origin.
func (s *Server) ends(in moveInput) (source, target *queue, refusal *wire.Error) {
	if in.SourceArn == "" {
		return nil, nil, missing("SourceArn")
	}
	if source = s.byARN(in.SourceArn); source == nil {
		return nil, nil, refuse("ResourceNotFoundException",
			"The resource that you specified for the SourceArn parameter doesn't exist.")
	}
	isTarget := false
	for _, q := range s.queues {
		isTarget = isTarget || q.redrive.Target == in.SourceArn
	}
	if !isTarget {
		return nil, nil, refuse("InvalidParameterValue", "Source queue must be configured as a Dead Letter Queue.")
	}
	if in.DestinationArn == "" {
		return source, nil, nil
	}
	if target = s.byARN(in.DestinationArn); target == nil {
		return nil, nil, refuse("ResourceNotFoundException",
			"The resource that you specified for the DestinationArn parameter doesn't exist.")
	}
	if target == source || target.fifo != source.fifo {
		return nil, nil, badValue(in.DestinationArn, "DestinationArn", "It must be another queue of the same type.")
	}
	return source, target, nil
}

// arrive puts a redriven message into a queue as a new one: with a new id, a new time of sending, and a count of 0.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-configure-dead-letter-queue-redrive.html
func (s *Server) arrive(to *queue, m *message, now time.Time) {
	fresh := &message{
		id: s.newID(now), body: m.body, attributes: m.attributes, system: m.system, group: m.group, dedup: m.dedup,
		seq: s.serial, sent: now, visible: now.Add(to.seconds("DelaySeconds")),
	}
	to.insert(fresh, now)
}
