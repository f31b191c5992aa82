package main

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

type email struct {
	ID string `json:"id"` // the idempotency key, which the producer reuses when it retries
	To string `json:"to"`
}

// A mailer handles records from any Kafka client.
type mailer struct {
	dedupe *dedupe.Client
	send   func(context.Context, email) error
	log    *slog.Logger
}

// handle retries a record until its email is sent or the record is dead-lettered. It returns an error only if ctx is
// done first, in which case the caller must not commit this record or any later one.
func (m *mailer) handle(ctx context.Context, position string, value []byte, deadLetter func(error) error) error {
	for ctx.Err() == nil {
		reply, err := m.sendOnce(ctx, position, value)
		if err != nil {
			m.log.WarnContext(ctx, "email", "record", position, "action", reply.Action.String(), "err", err)
		}
		switch reply.Action {
		case dedupe.ActionAck:
			return nil
		case dedupe.ActionRetry:
			sleep(ctx, reply.RetryAfter)
		case dedupe.ActionDeadLetter:
			if err = deadLetter(err); err == nil {
				return nil
			}
			m.log.ErrorContext(ctx, "cannot dead-letter", "record", position, "err", err)
			sleep(ctx, time.Second)
		}
	}
	return ctx.Err()
}

// sendOnce sends a record's email unless its key was already processed. The position argument identifies the record's
// topic, partition and offset.
func (m *mailer) sendOnce(ctx context.Context, position string, value []byte) (dedupe.Reply[struct{}], error) {
	var e email
	if json.Unmarshal(value, &e) != nil { // Don't log the decoder's error, which could leak the value.
		return dedupe.Reply[struct{}]{Action: dedupe.ActionDeadLetter}, errors.New("the value is not an email")
	}
	// Let the call finish during a shutdown or rebalance, because an interrupted email could be sent twice.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 20*time.Second)
	defer cancel()
	key := dedupe.Key{Operation: "email", ID: e.ID}
	send := func(ctx context.Context, _ *dedupe.Operation) (struct{}, error) { return struct{}{}, m.send(ctx, e) }
	return dedupe.Do(ctx, m.dedupe, key, value, dedupe.AtLeastOnce(), send,
		dedupe.MessageID(position), // A redrive resets the attempt limit, but a redelivery does not.
		dedupe.Wait(5*time.Second)) // After a rebalance, the partition's previous owner may still be sending.
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}
