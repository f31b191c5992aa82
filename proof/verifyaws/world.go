package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/retry"
)

// world holds a run's clients and the names of everything it created. It is safe for concurrent use.
type world struct {
	sqs    *sqs.Client
	dynamo *dynamodb.Client
	prefix string // of this run
	aws    bool   // the real one, not a server like it
	table  table
	serial atomic.Int64

	mu     sync.Mutex
	queues []string // names, written down before they are created: an answer may be lost
	tables []string
}

// newWorld picks random names, so that two runs in one account never collide.
func newWorld(s *sqs.Client, d *dynamodb.Client, prefix string, onAWS bool) *world {
	w := &world{sqs: s, dynamo: d, prefix: prefix + strings.ToLower(rand.Text()[:10]) + "-", aws: onAWS}
	w.table = table{name: w.prefix + "records", ready: make(chan struct{})}
	return w
}

// tag marks what this program creates, so that a person can find leftovers after a crash.
const (
	tagName  = "created-by"
	tagValue = "claimonce-verifyaws"
)

// next is a name that no other check of the run has.
func (w *world) next() string { return fmt.Sprintf("%s%d", w.prefix, w.serial.Add(1)) }

func (w *world) noteQueue(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.queues = append(w.queues, name)
}

func (w *world) noteTable(name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.tables = append(w.tables, name)
}

// created gives names of all that may exist.
func (w *world) created() (queues, tables []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return append([]string(nil), w.queues...), append([]string(nil), w.tables...)
}

// pause waits. It reports an error if ctx ended first.
func pause(ctx context.Context, d time.Duration) error {
	if !retry.Sleep(ctx, d) {
		return context.Cause(ctx)
	}
	return nil
}

// within retries an eventually consistent check until it passes or limit has elapsed.
func within(ctx context.Context, limit time.Duration, look func() error) error {
	end := time.Now().Add(limit)
	for {
		err := look()
		if err == nil || time.Now().After(end) {
			return err
		}
		if err := pause(ctx, 500*time.Millisecond); err != nil {
			return err
		}
	}
}
