// Package server provides the backends for the benchmarked consumers: a Kafka broker, and awstest's SQS and DynamoDB
// over loopback HTTP. It runs as a separate process so that its resource usage is not attributed to the consumers. It
// reads one [Request] per line from standard input and answers each with a one-line [Response].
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

// A Request asks the server to create a new, prefilled queue or topic or, if Stats is set, to report statistics for the
// current one.
type Request struct {
	Stats bool
	// Left limits the statistics to RunStats.Left. This avoids counting records, which copies the table and blocks the
	// server.
	Left      bool
	Transport string // one of contest.Transports
	Tenants   int    // number of tenants, assigned round-robin to Kafka records; 0 means none
	Messages  int
	Records   int           // number of items to prefill the table with
	Latency   time.Duration // latency added to each DynamoDB call
	Receives  time.Duration // latency added to each ReceiveMessage call
	Deletes   time.Duration // latency added to all other SQS calls
	// Visibility is the queue's visibility timeout. It defaults to 30 seconds, as in SQS.
	Visibility time.Duration
	Brokers    []string // external Kafka brokers to use instead of the in-process broker
}

// SetLatency adds a delay of d to every SQS and DynamoDB call.
func (req *Request) SetLatency(d time.Duration) {
	req.Latency = d
	req.Receives = d
	req.Deletes = d
}

// A Response is the server's reply to a Request: a task, statistics, or an error.
type Response struct {
	Task  *task.Task `json:",omitempty"`
	Stats *RunStats  `json:",omitempty"`
	Error string     `json:",omitempty"`
}

// RunStats holds the message and API call counts for a run.
type RunStats struct {
	Left     int            // messages that are neither deleted nor committed
	Records  int            // table items stored for this run's messages
	Calls    map[string]int // call counts by API operation; calls to an external Kafka are not counted
	Units    float64        // DynamoDB write capacity units consumed
	Requests int            // number of DynamoDB requests
}

// A backend provides the queue or topic for one benchmark run.
type backend interface {
	Task() task.Task
	stats(context.Context) (RunStats, error)
	backlog(context.Context) (int, error)
	Close()
}

// ServeControlRequests reads requests from r until EOF and writes the responses to w.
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
			return fmt.Errorf("decoding request: %w", err)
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
			return fmt.Errorf("encoding response: %w", err)
		}
	}
}

func statsResponse(ctx context.Context, b backend, req Request) (Response, error) {
	if b == nil {
		return Response{}, errors.New("no run has been prepared")
	}
	if req.Left {
		n, err := b.backlog(ctx)
		return Response{Stats: &RunStats{Left: n}}, err
	}
	t, err := b.stats(ctx)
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
	return nil, fmt.Errorf("unknown transport %q", req.Transport)
}
