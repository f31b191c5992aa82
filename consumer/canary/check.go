package canary

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/canarymsg"
	"github.com/claimonce/claimonce/internal/stdext/backoff"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A Check is one test message, which shows whether attributes such as the idempotency key reach a worker. Its body
// repeats their values. The worker compares the two, runs no handler, and writes a report to the store, where
// [Check.Await] reads it. Make a new Check for each try.
type Check struct{ body canarymsg.Body }

// New makes a check with a random key. If a topic fans out to several queues, only a report from a worker of operation
// counts. Leave tenant empty if your messages carry none. An SNS filter policy may need a real one.
func New(operation, tenant string) (*Check, error) {
	b := canarymsg.Body{
		Token: canarymsg.NewToken(), CreatedAt: time.Now().UTC().Format(time.RFC3339), Key: canarymsg.NewToken(),
		Operation: operation, Tenant: tenant,
	}
	if err := (dedupe.Key{Tenant: b.Tenant, Operation: operation, ID: b.Key}).Validate(""); err != nil {
		return nil, fmt.Errorf("canary: no message can have this operation and tenant: %w", err)
	}
	return &Check{body: b}, nil
}

// Body returns the JSON object to send. Don't change it.
func (c *Check) Body() []byte {
	text, _ := json.Marshal(c.body) // A struct of strings always encodes.
	return text
}

// Attributes returns the attributes to send with the body, as strings: the key, the time, the operation's name, and the
// tenant if there is one. They have the default names. Rename them if your producers use others.
func (c *Check) Attributes() []queue.Attribute {
	all := []queue.Attribute{
		{Name: queue.DefaultKeyAttribute, Value: []byte(c.body.Key)},
		{Name: queue.DefaultCreatedAtAttribute, Value: []byte(c.body.CreatedAt)},
		{Name: queue.DefaultOperationAttribute, Value: []byte(c.body.Operation)},
	}
	if c.body.Tenant != "" {
		all = append(all, queue.Attribute{Name: queue.DefaultTenantAttribute, Value: []byte(c.body.Tenant)})
	}
	return all
}

// A Result is what a worker saw of a check. It holds the names of attributes, but none of their values.
type Result interface {
	// OK reports whether the key, the tenant and the time arrived as they were sent.
	// If the worker's routes need the operation's name, that must have arrived too.
	OK() bool
	// String returns a report of several lines, which says what happened to each, and what the worker serves.
	String() string
}

// ErrNotArrived means that no worker has recorded the canary's result yet.
var ErrNotArrived = errors.New("no worker has recorded the canary's result")

// Await polls the workers' store until the result is there. Give ctx a deadline beyond the path's usual delay.
// If ctx ends first, the error wraps [ErrNotArrived] and says where to look. You may then call Await again.
// One more read, of at most a second, finds out whether the check has reached a worker of other operations.
func (c *Check) Await(ctx context.Context, records store.Store) (Result, error) {
	started, delays := time.Now(), backoff.Exponential{Base: 100 * time.Millisecond, Max: 2 * time.Second}
	advice := "check the dead letters for a wrapped body, the filter policies, " +
		"and that workers of this operation run with this store; see docs/troubleshooting.md#canary-does-not-arrive"
	var storeErr error
	for again := true; again; again = backoff.Sleep(ctx, delays.Next()) {
		rec, err := records.Load(ctx, c.body.RecordKey(c.body.Operation))
		switch {
		case errors.Is(err, dedupe.ErrMisconfigured), errors.Is(err, store.ErrNewerSchema):
			return nil, fmt.Errorf("canary: %w", err)
		case err == nil && rec.State == store.StateCompleted:
			return readResult(ctx, records, rec)
		case err == nil && rec.State != store.StateAbsent:
			advice = "the message arrived, but the worker could not write its result yet: wait again, and read its log"
		}
		if err == nil || ctx.Err() == nil {
			storeErr = err
		}
	}
	err := fmt.Errorf("canary: %q: %w after %v: %w; %s",
		c.body.Operation, ErrNotArrived, time.Since(started).Round(time.Second), context.Cause(ctx), advice)
	if storeErr != nil {
		return nil, fmt.Errorf("%w; the store failed last with: %w", err, storeErr)
	}
	if others := c.otherWorkerOperations(ctx, records); others != nil {
		err = fmt.Errorf("%w; it reached a worker that serves only %q", err, others)
	}
	return nil, err
}

// otherWorkerOperations returns the operations of a worker that got the check, but lacks its operation. It may be one
// of a fan-out, so it proves nothing, and only helps to explain a timeout. That is why errors don't matter.
func (c *Check) otherWorkerOperations(ctx context.Context, records store.Store) []string {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	rec, err := records.Load(ctx, c.body.RecordKey(""))
	if err != nil || rec.State != store.StateCompleted {
		return nil
	}
	result, _ := readResult(ctx, records, rec)
	if a, ok := result.(canarymsg.ArrivalReport); ok {
		return a.ServedOperations()
	}
	return nil
}

func readResult(ctx context.Context, store store.Store, rec store.Record) (Result, error) {
	eng, err := canarymsg.NewEngine(store)
	if err != nil {
		return nil, fmt.Errorf("canary: %w", err)
	}
	res, err := eng.ReplayResult(ctx, rec)
	if err != nil {
		return nil, fmt.Errorf("canary: reading the result: %w", err)
	}
	var a canarymsg.ArrivalReport
	if json.Unmarshal(res.Body, &a) != nil {
		return nil, errors.New("canary: it arrived, but the result cannot be read; use the workers' release")
	}
	return a, nil
}
