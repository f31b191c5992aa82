package awstest

import (
	"encoding/json"
	"slices"
	"sync"
	"time"
)

// Message is a snapshot of one queued message.
type Message struct {
	ID, Body          string
	Attributes        map[string]string // binary values as base64
	SentAt, VisibleAt time.Time
	ReceiveCount      int
	InFlight          bool
	Group             string // MessageGroupId
	SourceQueueARN    string // ARN of the queue that dead-lettered it
}

// Messages returns the messages of a queue in the order of arrival, without receiving them.
// It returns nil if there is no such queue.
func (s *Server) Messages(queue string) []Message {
	all := s.sqs.Messages(queue)
	if all == nil {
		return nil
	}
	messages := make([]Message, len(all))
	for i, m := range all {
		messages[i] = Message(m)
	}
	return messages
}

// Items returns the items of a table in scan order, not key order. It returns nil if there is no such table.
// The call is not recorded in [Server.Calls] or [Server.Usage].
//
// A value is a string, [json.Number], []byte, bool, nil, []string, []json.Number, [][]byte, []any or map[string]any.
func (s *Server) Items(table string) []map[string]any { return s.dynamo.Items(table) }

// SetReadLag makes DynamoDB reads without ConsistentRead see the tables as they were d ago. Zero turns this off.
func (s *Server) SetReadLag(d time.Duration) { s.dynamo.SetReadLag(d) }

// DeleteExpired deletes the DynamoDB items whose TTL has expired as of now, as AWS eventually does. It returns the
// number of items deleted.
func (s *Server) DeleteExpired(now time.Time) int { return s.dynamo.DeleteExpired(now) }

// Usage returns the capacity that a table has consumed so far. Failed conditional writes are billed too.
func (s *Server) Usage(table string) Usage { return Usage(s.dynamo.Usage(table)) }

// Usage holds the capacity units billed for a table and its indexes.
type Usage struct {
	Read, Write, IndexRead, IndexWrite float64
	Requests                           int
}

// A Call is one request that reached the server, whether or not it succeeded. Each retry by the SDK is another Call.
type Call struct {
	Service   string // sqs or dynamodb
	Operation string // for example PutItem or ReceiveMessage
	Body      []byte // JSON; do not modify
	Time      time.Time
}

// Decode unmarshals the request body into v with [json.Unmarshal]. The field names are those of the AWS API.
func (c Call) Decode(v any) error { return json.Unmarshal(c.Body, v) }

// These limits bound the call log in programs that run for days. They do not affect CallCount.
const (
	maxLoggedCalls = 10_000
	maxLoggedBytes = 64 << 20
)

// callLog is a server's log of requests.
type callLog struct {
	mu    sync.Mutex
	list  []Call
	bytes int // total size of the request bodies in list
	count map[string]int
	total int
}

func (c *callLog) add(call Call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.count == nil {
		c.count = map[string]int{}
	}
	c.count[call.Operation]++
	c.total++
	if len(c.list) < maxLoggedCalls && c.bytes+len(call.Body) <= maxLoggedBytes {
		c.list = append(c.list, call)
		c.bytes += len(call.Body)
	}
}

// Calls returns, in order, the requests received since the server was created or ResetCalls was last called. Only the
// first 10,000 are kept, up to a total of 64 MiB.
func (s *Server) Calls() []Call {
	s.calls.mu.Lock()
	defer s.calls.mu.Unlock()
	return slices.Clone(s.calls.list)
}

// CallCount returns the number of requests for an operation, or for all operations if the name is empty.
func (s *Server) CallCount(operation string) int {
	s.calls.mu.Lock()
	defer s.calls.mu.Unlock()
	if operation == "" {
		return s.calls.total
	}
	return s.calls.count[operation]
}

// ResetCalls clears the call log and the call counts.
func (s *Server) ResetCalls() {
	s.calls.mu.Lock()
	defer s.calls.mu.Unlock()
	s.calls.list = nil
	s.calls.bytes = 0
	s.calls.count = nil
	s.calls.total = 0
}
