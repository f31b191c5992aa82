// Package server serves the contenders a Kafka broker, and awstest's SQS and DynamoDB over loopback HTTP. It is a
// separate process, so its cost is not charged to them. It reads one [Request] per line from standard input and
// responds to each with a line: first a task, then the run's statistics.
package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/claimonce/claimonce/tests/bench/task"
)

// A Request asks for a fresh queue or topic with messages, or with Stats for what became of the last one.
type Request struct {
	Stats bool
	// Left asks for only RunStats.Left. Counting records copies the table and blocks the server.
	Left      bool
	Transport string // one of contest.Transports
	Tenants   int    // that take turns in a topic; 0 means none
	Messages  int
	Records   int           // that are in the table before
	Latency   time.Duration // of each DynamoDB call, on top of what it takes here
	Receives  time.Duration // the same for each ReceiveMessage
	Deletes   time.Duration // the same for all other SQS calls
	// Visibility is the queue's visibility timeout. The default is that of SQS, 30 s.
	Visibility time.Duration
	Brokers    []string // of a Kafka to use instead of the one in this process
}

// SetLatency makes every call to SQS and DynamoDB take d longer.
func (req *Request) SetLatency(d time.Duration) {
	req.Latency = d
	req.Receives = d
	req.Deletes = d
}

// A Response has one of its fields.
type Response struct {
	Task  *task.Task `json:",omitempty"`
	Stats *RunStats  `json:",omitempty"`
	Error string     `json:",omitempty"`
}

// RunStats counts the outcomes of a run's messages, and its calls.
type RunStats struct {
	Left     int            // messages that are neither deleted nor committed
	Records  int            // in the table, for the keys of these messages
	Calls    map[string]int // by operation; none for a Kafka elsewhere
	Units    float64        // of DynamoDB's write capacity
	Requests int            // to DynamoDB
}

// A backend is the queue or the topic of one run.
type backend interface {
	Task() task.Task
	stats(context.Context) (RunStats, error)
	backlog(context.Context) (int, error)
	Close()
}

// ServeControlRequests responds until its input ends.
func ServeControlRequests(ctx context.Context, r io.Reader, w io.Writer) error {
	requests, responses := json.NewDecoder(r), json.NewEncoder(w)
	var now backend
	defer func() {
		if now != nil {
			now.Close()
		}
	}()
	for {
		var req Request
		if err := requests.Decode(&req); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("a request: %w", err)
		}
		if !req.Stats && now != nil {
			now.Close()
			now = nil
		}
		var a Response
		var err error
		if req.Stats {
			a, err = statsResponse(ctx, now, req)
		} else if now, err = newBackend(ctx, req); err != nil {
			now = nil // The interface may hold a nil pointer.
		} else {
			t := now.Task()
			a.Task = &t
		}
		if err != nil {
			a.Error = err.Error()
		}
		if err := responses.Encode(a); err != nil {
			return fmt.Errorf("a response: %w", err)
		}
	}
}

func statsResponse(ctx context.Context, s backend, req Request) (Response, error) {
	if s == nil {
		return Response{}, errors.New("no run has been prepared")
	}
	if req.Left {
		n, err := s.backlog(ctx)
		return Response{Stats: &RunStats{Left: n}}, err
	}
	t, err := s.stats(ctx)
	return Response{Stats: &t}, err
}

func newBackend(ctx context.Context, req Request) (backend, error) {
	switch req.Transport {
	case "SQS":
		return NewAWSBackend(ctx, req)
	case "Kafka":
		return newKafkaBackend(ctx, req)
	case "Kafka with DynamoDB":
		return newKafkaDynamoBackend(ctx, req)
	}
	return nil, fmt.Errorf("the transport %q is unknown", req.Transport)
}
