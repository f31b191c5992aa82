package awstest

import "time"

// Queue is a snapshot of an SQS queue.
type Queue struct {
	Exists                     bool
	Visible, InFlight, Delayed int
	Messages                   []Message // in the order of arrival
}

// Message is a snapshot of one queued message.
type Message struct {
	ID, Body          string
	Attributes        map[string]string // binary values as base64
	SentAt, VisibleAt time.Time
	Receives          int
	InFlight          bool
	Group             string // MessageGroupId
	DeadLetterOf      string // ARN of the queue that dead-lettered it
}

// Queue returns a snapshot of the named queue without receiving from it. The counts are exact.
func (s *Server) Queue(name string) Queue {
	messages := s.sqs.Messages(name)
	q, now := Queue{Exists: messages != nil}, time.Now()
	for _, m := range messages {
		switch {
		case m.InFlight:
			q.InFlight++
		case m.VisibleAt.After(now):
			q.Delayed++
		default:
			q.Visible++
		}
		q.Messages = append(q.Messages, Message(m))
	}
	return q
}

// Messages returns the messages of [Server.Queue].
func (s *Server) Messages(queue string) []Message { return s.Queue(queue).Messages }

// Table is a snapshot of a DynamoDB table.
type Table struct {
	Exists bool
	// Items are in scan order, not key order. A value is a string, [json.Number], []byte, bool, nil, []string,
	// []json.Number, [][]byte, []any or map[string]any.
	Items []map[string]any
}

// Table returns a snapshot of the named table. It does not count in [Server.Calls] or [Server.Usage].
func (s *Server) Table(name string) Table {
	items := s.dynamo.Items(name)
	return Table{Exists: items != nil, Items: items}
}

// StaleReads makes DynamoDB reads without ConsistentRead see the tables as they were d ago. Zero turns this off.
func (s *Server) StaleReads(d time.Duration) { s.dynamo.StaleReads(d) }

// DeleteExpired deletes the DynamoDB items whose TTL has passed at now, as AWS eventually does, and counts them.
func (s *Server) DeleteExpired(now time.Time) int { return s.dynamo.DeleteExpired(now) }

// Usage returns the capacity that a table has consumed so far. Failed conditional writes are billed too.
func (s *Server) Usage(table string) Usage { return Usage(s.dynamo.Usage(table)) }

// Usage counts billed capacity units of a table and its indexes.
type Usage struct {
	Read, Write, IndexRead, IndexWrite float64
	Requests                           int
}
