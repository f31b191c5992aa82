package awstest

import (
	"encoding/json"
	"slices"
	"sync"
	"time"
)

// A Call is one request that reached the server, whether or not it succeeded. Each retry by the SDK is another Call.
type Call struct {
	Service   string // sqs or dynamodb
	Operation string // for example PutItem or ReceiveMessage
	Body      []byte // JSON; do not modify
	Time      time.Time
}

// Decode reads the body into v as [json.Unmarshal] does; use the API's field names.
func (c Call) Decode(v any) error { return json.Unmarshal(c.Body, v) }

// These limits bound the call log in programs that run for days. They do not affect Count.
const (
	maxCalls     = 10_000
	maxCallBytes = 64 << 20
)

type calls struct {
	mu    sync.Mutex
	list  []Call
	bytes int // of the bodies in list
	count map[string]int
	total int
}

func (c *calls) add(call Call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.count == nil {
		c.count = map[string]int{}
	}
	c.count[call.Operation]++
	c.total++
	if len(c.list) < maxCalls && c.bytes+len(call.Body) <= maxCallBytes {
		c.list = append(c.list, call)
		c.bytes += len(call.Body)
	}
}

// Calls lists the requests since the start or the last ResetCalls, in order. It keeps the first 10,000, up to 64 MiB.
func (s *Server) Calls() []Call {
	s.calls.mu.Lock()
	defer s.calls.mu.Unlock()
	return slices.Clone(s.calls.list)
}

// Count returns the number of requests for an operation, or for all operations if the name is empty.
func (s *Server) Count(operation string) int {
	s.calls.mu.Lock()
	defer s.calls.mu.Unlock()
	if operation == "" {
		return s.calls.total
	}
	return s.calls.count[operation]
}

// ResetCalls forgets all calls so far.
func (s *Server) ResetCalls() {
	s.calls.mu.Lock()
	defer s.calls.mu.Unlock()
	s.calls.list, s.calls.bytes, s.calls.count, s.calls.total = nil, 0, nil, 0
}
