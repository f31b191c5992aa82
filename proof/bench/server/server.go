// Package server serves the contenders a Kafka broker, and awstest's SQS and DynamoDB over loopback HTTP. It is a
// separate process, so its cost is not charged to them. It reads one [Order] per line from standard input and answers
// each with a line: first a task, then a tally of the requests.
package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/claimonce/claimonce/proof/bench/task"
)

// An Order asks for a fresh queue or topic with messages, or with Tally for what became of the last one.
type Order struct {
	Tally bool
	// Left asks for only the tally's Left field. Counting records copies the table and blocks the server.
	Left      bool
	Transport string // SQS or Kafka
	Messages  int
	Records   int           // that are in the table before
	Latency   time.Duration // of each DynamoDB call, on top of what it takes here
	Receives  time.Duration // the same for each ReceiveMessage
	Deletes   time.Duration // the same for all other SQS calls
	Brokers   []string      // of a Kafka to use instead of the one in this process
}

// An Answer has one of its fields.
type Answer struct {
	Task  *task.Task `json:",omitempty"`
	Tally *Tally     `json:",omitempty"`
	Error string     `json:",omitempty"`
}

// A Tally is what became of a run's messages, and what it asked for.
type Tally struct {
	Left     int            // messages that are neither deleted nor committed
	Records  int            // in the table, without those that were there before
	Calls    map[string]int // by operation; none for a Kafka elsewhere
	Units    float64        // of DynamoDB's write capacity
	Requests int            // to DynamoDB
}

// A stand is what one run is about.
type stand interface {
	task() task.Task
	tally(context.Context) (Tally, error)
	left(context.Context) (int, error)
	close()
}

// Serve answers until its input ends.
func Serve(ctx context.Context, r io.Reader, w io.Writer) error {
	orders, answers := json.NewDecoder(r), json.NewEncoder(w)
	var now stand
	defer func() {
		if now != nil {
			now.close()
		}
	}()
	for {
		var o Order
		if err := orders.Decode(&o); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return fmt.Errorf("an order: %w", err)
		}
		if !o.Tally && now != nil {
			now.close()
			now = nil
		}
		var a Answer
		var err error
		if o.Tally {
			a, err = tally(ctx, now, o)
		} else if now, err = prepare(ctx, o); err == nil {
			t := now.task()
			a.Task = &t
		}
		if err != nil {
			a.Error = err.Error()
		}
		if err := answers.Encode(a); err != nil {
			return fmt.Errorf("an answer: %w", err)
		}
	}
}

func tally(ctx context.Context, s stand, o Order) (Answer, error) {
	if s == nil {
		return Answer{}, errors.New("nothing was ordered before")
	}
	if o.Left {
		n, err := s.left(ctx)
		return Answer{Tally: &Tally{Left: n}}, err
	}
	t, err := s.tally(ctx)
	return Answer{Tally: &t}, err
}

func prepare(ctx context.Context, o Order) (stand, error) {
	switch o.Transport {
	case "SQS":
		return newCloud(ctx, o)
	case "Kafka":
		return newBroker(ctx, o)
	}
	return nil, fmt.Errorf("the transport %q is none", o.Transport)
}
