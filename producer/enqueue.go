package producer

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/internal/broker/sendbatch"
	"github.com/claimonce/claimonce/internal/keytext"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A Job is one piece of work for a worker whose handler takes a T. Key and Body are required. The worker
// usually handles it with consumer.Job.
type Job[T any] struct {
	// Key identifies the work, and is sent as the Idempotency-Key attribute. The worker skips a key that has
	// completed, so use an ID that stays the same if you enqueue the job again, such as "invoice-17". Don't use the ID
	// of the customer that the job is about, or that customer's next job is skipped.
	//
	// A key is any visible text of 1 to 255 characters that does not begin or end with a space or a quote.
	Key string
	// Body is the handler's argument, and is sent as JSON. Build the same value whenever you enqueue Key, because a
	// worker dead-letters a duplicate whose body differs. Convert times to UTC, because the same instant in another
	// zone is a different body. Pass encoded JSON as a [json.RawMessage], because a []byte is sent as a base64 string.
	Body T

	// Operation selects the handler if the worker has routes. A worker dead-letters a job for another operation.
	Operation string
	// Tenant keeps one customer's keys apart from another's. It is sent as the Tenant attribute; see
	// docs/keys.md#tenants for how a worker reads it.
	Tenant string
	// Group makes jobs run in the order in which they were enqueued. It is the message group on a FIFO queue, and the
	// record key on Kafka. A standard SQS queue keeps no order, so Enqueue refuses a Group for one.
	//
	// Kafka clients don't all map a key to the same partition. If a program that uses librdkafka or sarama sends to the
	// same group, add a kgo.RecordPartitioner that matches it to the sender's Options, or the group loses its order.
	//
	// By default, each job has its own group.
	Group string
	// Attributes carry metadata such as a correlation ID, as SQS attributes or Kafka headers. The handler reads them
	// from consumer.MessageFromContext. A worker doesn't compare them, so it skips a duplicate whose attributes differ.
	// Put anything that affects the work in Body.
	//
	// On SQS, a job can have four besides traceparent and tracestate, and empty values are omitted. The names that
	// claimonce uses, such as Tenant and Idempotency-Key, are reserved, as are those that begin with Claimonce-.
	// Enqueue never modifies the map.
	//
	// The default is none.
	Attributes map[string]string
	// CreatedAt is when the work first became due, and is sent as the Operation-Created-At attribute. Set it to a saved
	// time if you might enqueue the job again after its record has expired. The worker then dead-letters the job as too
	// old instead of running it a second time.
	//
	// The default is the current time. A future time doesn't delay the job, but its key is remembered for longer.
	CreatedAt time.Time
}

// Enqueue sends jobs to a destination, which is a queue's URL for SQS and a topic for Kafka. It returns nil once the
// broker has stored all of them. It is safe for concurrent use.
//
// Enqueue checks every job first, and sends nothing if one is invalid or too large. The error then wraps
// [dedupe.ErrMissingKey] or [dedupe.ErrMalformedKey] for a bad key, and [dedupe.ErrKeyReuse] if two jobs have the same
// key but different bodies or attributes. After any other error, some jobs may have been sent. It is always safe to
// repeat the call with the same jobs, because the worker skips duplicates.
//
// Jobs are sent in batches. The jobs of one Group are sent one request after another, so that none can overtake a job
// that the broker has rejected.
func Enqueue[T any](ctx context.Context, sender store.Sender, to string, jobs ...Job[T]) error {
	if len(jobs) == 0 {
		return nil
	}
	batch, err := newBatch(to, jobs)
	if err == nil {
		err = validate(sender, batch)
	}
	if err != nil {
		return fmt.Errorf("producer: nothing was enqueued: %w", err)
	}
	if err := sender.Send(ctx, batch); err != nil {
		return fmt.Errorf("producer: some jobs may not have been enqueued; "+
			"it is safe to repeat the call with the same jobs: %w", err)
	}
	return nil
}

func newBatch[T any](to string, jobs []Job[T]) (store.OutboxBatch, error) {
	batch := store.OutboxBatch{Messages: make([]store.OutboxMessage, len(jobs))}
	hasOneTenant := !slices.ContainsFunc(jobs, func(j Job[T]) bool { return j.Tenant != jobs[0].Tenant })
	if hasOneTenant {
		batch.Key.Tenant = jobs[0].Tenant
	}
	// A FIFO queue drops a message that has the ID of a recent one, so each call gets new IDs. An ID that was derived
	// from the key would lose a job that is enqueued again soon after it has failed.
	idPrefix, now := append(make([]byte, 0, 64), rand.Text()...), time.Now()
	firstWithKey := make(map[dedupe.Key]int, len(jobs))
	for i, job := range jobs {
		m, err := job.message(to, now)
		if first, ok := firstWithKey[job.key()]; !ok {
			firstWithKey[job.key()] = i
		} else if err == nil {
			err = checkIsDuplicate(first, bytes.Equal(m.Body, batch.Messages[first].Body),
				maps.Equal(job.Attributes, jobs[first].Attributes))
		}
		if err != nil {
			return batch, fmt.Errorf("job %d of %d: %w", i+1, len(jobs), err)
		}
		m.ID = string(strconv.AppendInt(idPrefix, int64(i), 10))
		if !hasOneTenant && job.Tenant != "" {
			m.Attributes = map[string]string{queue.DefaultTenantAttribute: job.Tenant}
			maps.Copy(m.Attributes, job.Attributes)
		}
		batch.Messages[i] = m
	}
	return batch, nil
}

// checkIsDuplicate refuses a job that has the key of the job at index first but differs from it, because only one of
// them would run.
func checkIsDuplicate(first int, hasSameBody, hasSameAttributes bool) error {
	switch {
	case !hasSameBody:
		return fmt.Errorf("%w: job %d has the same key but another body; give each job its own key",
			dedupe.ErrKeyReuse, first+1)
	case !hasSameAttributes:
		return fmt.Errorf("%w: job %d has the same key but other Attributes; "+
			"remove the duplicate, and use different keys only for different work", dedupe.ErrKeyReuse, first+1)
	}
	return nil
}

// checkAttributeNames does not leave the check to the sender, which would accept a Tenant attribute as the job's own.
func checkAttributeNames(attributes map[string]string) error {
	for name := range attributes {
		if sendbatch.IsSetBySender(name) || dlqmeta.IsReservedAttribute(name) {
			return fmt.Errorf("the attribute %.64q is reserved; use another name, or the Job's field for it", name)
		}
		for other := range attributes {
			if other < name && strings.EqualFold(other, name) {
				return fmt.Errorf("the attributes %.64q and %.64q differ only in case, which a worker ignores; "+
					"remove one", other, name)
			}
		}
	}
	return nil
}

// key returns the key that a worker will claim. If the job names no operation, a stand-in makes the key valid.
func (j Job[T]) key() dedupe.Key {
	return dedupe.Key{Tenant: j.Tenant, Operation: cmp.Or(j.Operation, "-"), ID: j.Key}
}

func (j Job[T]) message(to string, now time.Time) (store.OutboxMessage, error) {
	err := cmp.Or(j.key().Validate(), keytext.CheckNoPlaceholder(j.Key), checkAttributeNames(j.Attributes))
	if err != nil {
		return store.OutboxMessage{}, err
	}
	if j.CreatedAt.UTC().Year() > rules.MaxYear {
		return store.OutboxMessage{}, errors.New("CreatedAt is after the year 9999: check the timestamp's unit")
	}
	// Pass a pointer, so that a MarshalJSON method on *T is used. With &j.Body, the whole job would move to the heap.
	body, err := json.Marshal(new(j.Body))
	if err != nil {
		return store.OutboxMessage{}, fmt.Errorf("encode the Body: %w", err)
	}
	switch { // In both cases, the handler would succeed with a zero value, and use up the key.
	case string(body) == "null":
		return store.OutboxMessage{}, errors.New("the Body is nil; for a job without arguments, use struct{}")
	case string(body) == "{}" && hasOnlyUnexportedFields(j.Body):
		return store.OutboxMessage{}, errors.New("the Body has no exported field, so JSON would drop its content; " +
			"begin its field names with a capital letter")
	}
	if j.CreatedAt.IsZero() {
		j.CreatedAt = now
	}
	return store.OutboxMessage{
		To: to, Operation: j.Operation, Key: j.Key, Group: j.Group, Body: body, CreatedAt: j.CreatedAt,
		Attributes: maps.Clone(j.Attributes), // A sender that wraps another may add to them.
	}, nil
}

func hasOnlyUnexportedFields(body any) bool {
	v := reflect.Indirect(reflect.ValueOf(body))
	return v.Kind() == reflect.Struct && !v.IsZero() &&
		!slices.ContainsFunc(reflect.VisibleFields(v.Type()), reflect.StructField.IsExported)
}

func validate(sender store.Sender, batch store.OutboxBatch) error {
	hasOwnTenant := func(m store.OutboxMessage) bool { return m.Attributes[queue.DefaultTenantAttribute] != "" }
	switch {
	case sender == nil:
		return errors.New("the sender is nil; use sqs.NewSender or kafka.NewSender")
	// Any other sender would drop the tenants, and one tenant's job could then be skipped as a duplicate of another's.
	case slices.ContainsFunc(batch.Messages, hasOwnTenant) && !sender.Describe().MixedTenants:
		return errors.New("this sender takes one tenant at a time; call Enqueue once for each tenant")
	}
	return sender.Validate(batch)
}
