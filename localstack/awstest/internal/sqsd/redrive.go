package sqsd

import (
	"encoding/json"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

// redrive is a queue's redrive policy. A Count of 0 means none.
type redrive struct {
	Target string `json:"deadLetterTargetArn"`
	Count  int    `json:"maxReceiveCount"`
}

// parseRedrive takes the count as a number or as a string.
func parseRedrive(policy string) (redrive, error) {
	if policy == "" {
		return redrive{}, nil
	}
	var raw struct {
		Target string      `json:"deadLetterTargetArn"`
		Count  json.Number `json:"maxReceiveCount"`
	}
	if err := json.Unmarshal([]byte(policy), &raw); err != nil {
		return redrive{}, err
	}
	n, err := raw.Count.Int64()
	return redrive{raw.Target, int(n)}, err
}

// byARN is called with mu held.
func (s *Server) byARN(arn string) *queue {
	rest, name := cutLast(arn, ':')
	if q := s.queues[name]; q != nil && s.arn(name) == rest+":"+name {
		return q
	}
	return nil
}

func (s *Server) checkRedrive(q *queue, policy string) (string, *wire.Error) {
	bad := func(reason string) *wire.Error { return badValue(policy, "RedrivePolicy", "%s", reason) }
	r, err := parseRedrive(policy)
	if err != nil || r.Count < 1 || r.Count > 1000 {
		return "", bad("It must be JSON with deadLetterTargetArn and maxReceiveCount; " +
			"valid values of maxReceiveCount are from 1 to 1000 both inclusive.")
	}
	target := s.byARN(r.Target)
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

// bury moves a message that has used up its receives to the dead-letter queue. The message keeps its id, attributes and
// receive count. On a standard queue it also keeps its send time, so it expires as if it had never moved. On a FIFO
// queue its id replaces its deduplication id, so two messages that once shared one are both kept.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/setting-up-dead-letter-queue-retention.html
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-configure-dead-letter-queue-redrive.html
func (s *Server) bury(q *queue, m *message, now time.Time) bool {
	if q.redrive.Count == 0 || m.receives < q.redrive.Count {
		return false
	}
	target := s.byARN(q.redrive.Target)
	if target == nil || target == q {
		return false
	}
	q.remove(m)
	s.serial++
	moved := *m
	moved.seq, moved.visible, moved.handle, moved.source = s.serial, now, "", s.arn(q.name)
	if q.fifo {
		moved.sent, moved.dedup = now, m.id
	}
	target.insert(&moved, now)
	return true
}
