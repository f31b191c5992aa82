package console

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/triage"
)

const (
	maxDeadLetters = 50
	maxReasonBytes = 64 // bytes
	maxHoldTime    = 15 * time.Minute
)

// A receivedDLQBatch holds the dead letters that somebody has received from one queue.
// SQS cannot show a message without delivering it, so the console holds the messages while an operator looks at them.
// Each is then redriven, or released to stay in the dead-letter queue. All operators see the same batch.
//
// Invariants:
//   - mu guards all fields below it. It is held during a redrive, so two operators cannot send the same dead letter.
//   - While batch is set, releaseTimer runs, and releases the dead letters at heldUntil.
//     So a closed tab holds none for long.
type receivedDLQBatch struct {
	queue   string // its name in Client.Queues
	routing triage.OperationRouting

	mu           sync.Mutex
	batch        *triage.DeadLetterBatch // nil if nothing is held
	deadLetters  []deadLetter            // those not yet redriven, in the batch's order
	heldBy       string
	heldUntil    time.Time
	releaseTimer *time.Timer
	unreadNotice string // what the last poll has missed, or ""
}

type deadLetter struct {
	triage.DeadLetter
	RowID    string            // random, so that an old form cannot name a dead letter of a later poll
	Proposal *approvalProposal // set only for a page
}

// CanRedrive reports whether the operator may select the dead letter.
// That includes one that the worker rejected as invalid, because the worker may have been fixed since.
func (l deadLetter) CanRedrive() bool {
	return l.ShouldRedrive(triage.RedriveOptions{IncludeInvalid: true})
}

// IsSafeToRedrive reports whether a redrive helps and cannot pay again.
func (l deadLetter) IsSafeToRedrive() bool {
	return l.ShouldRedrive(triage.RedriveOptions{}) && !l.CanPayAgain
}

// DeadLetterReason is the reason's code, as logs and the command line spell it.
// A producer can forge it, so it is cut short.
func (l deadLetter) DeadLetterReason() string {
	if l.WasMovedBySQS() {
		return "Moved by SQS"
	}
	if l.IsForeign() {
		return "Written by another program"
	}
	return cmp.Or(bytesPreviewOf([]byte(l.Message.DeadLetterReason), maxReasonBytes).Text, "Moved by the broker")
}

// MovedBySQSAdvice is "" unless SQS has moved the dead letter.
func (l deadLetter) MovedBySQSAdvice() string {
	if l.WasMovedBySQS() {
		return triage.MovedBySQSAdvice
	}
	return ""
}

// withDLQBatch locks the batch that the form names.
func (c *Console) withDLQBatch(
	handle func(context.Context, authorizedRequest, *receivedDLQBatch) (pageResponse, error),
) func(context.Context, authorizedRequest) (pageResponse, error) {
	return func(ctx context.Context, req authorizedRequest) (pageResponse, error) {
		dlq, ok := c.dlqBatches[req.form.Get("queue")]
		if !ok {
			return pageResponse{}, queueNotFoundError()
		}
		dlq.mu.Lock()
		defer dlq.mu.Unlock()
		return handle(ctx, req, dlq)
	}
}

func queueNotFoundError() error {
	return httpStatusError{http.StatusNotFound, "This console has no such queue."}
}

// dlqBatchFor returns the batch of the first queue that carries the operation, or nil.
func (c *Console) dlqBatchFor(operation string) *receivedDLQBatch {
	for _, q := range c.watcher.queues {
		if dlq := c.dlqBatches[q.name]; slices.Contains(dlq.routing.Operations, operation) {
			return dlq
		}
	}
	return nil
}

func (c *Console) receiveDeadLetters(
	ctx context.Context, req authorizedRequest, dlq *receivedDLQBatch,
) (pageResponse, error) {
	err := c.fillDLQBatch(ctx, req, dlq)
	name := url.QueryEscape(dlq.queue)
	if len(dlq.deadLetters) == 0 {
		return pageResponse{redirectTo: "deadletters?none=" + name}, err
	}
	return pageResponse{redirectTo: "deadletters#queue-" + name}, err
}

// fillDLQBatch replaces the batch's dead letters. With ids, it takes only the dead letters of those records.
func (c *Console) fillDLQBatch(ctx context.Context, req authorizedRequest, dlq *receivedDLQBatch, ids ...string) error {
	if err := dlq.release(ctx); err != nil {
		return err
	}
	filter := triage.DeadLetterFilter{
		Routing: dlq.routing, Scope: triage.Scope(c.cfg.Scope), Limit: maxDeadLetters, Keys: ids,
	}
	// A console that is limited to one operation hides dead letters that name none, because they may be another's. That
	// is pointless without Config.Hosts: it then serves only localhost, whose user can read the queue anyway.
	filter.OnlyKnownOperations = c.cfg.Scope.Operation != "" && len(c.cfg.Hosts) > 0
	redriver, err := c.cfg.Client.Queues[dlq.queue].OpenRedriver(ctx)
	if err != nil {
		return err
	}
	batch, err := c.client.ReceiveDeadLetters(ctx, triage.Redriver(*redriver), filter)
	if err != nil {
		return err
	}
	dlq.batch = batch
	dlq.unreadNotice = describeUnread(batch)
	dlq.heldBy = req.Name
	dlq.heldUntil = cmp.Or(batch.HeldUntil, time.Now().Add(maxHoldTime))
	for _, l := range batch.DeadLetters {
		dlq.deadLetters = append(dlq.deadLetters, deadLetter{DeadLetter: l, RowID: rand.Text()})
	}
	dlq.releaseTimer = time.AfterFunc(time.Until(dlq.heldUntil), func() {
		dlq.mu.Lock()
		defer dlq.mu.Unlock()
		if dlq.batch == batch {
			c.releaseDLQBatch(context.WithoutCancel(ctx), dlq)
		}
	})
	if len(dlq.deadLetters) == 0 {
		return dlq.release(ctx)
	}
	return nil
}

func describeUnread(batch *triage.DeadLetterBatch) string {
	read := fmt.Sprintf("The poll read %d of about %d dead letters. ", batch.Received(), batch.Received()+batch.Unread)
	switch {
	case batch.CountErr != nil:
		return "The dead letters cannot be counted, so the poll may have missed some."
	case batch.Unread == 0:
		return ""
	case len(batch.DeadLetters) >= maxDeadLetters:
		return read + "The console shows no more at a time."
	}
	return read + "Another console or command may hold the rest. After a redrive, the count can lag by a minute."
}

func (c *Console) releaseDeadLetters(
	ctx context.Context, _ authorizedRequest, dlq *receivedDLQBatch,
) (pageResponse, error) {
	defer c.watcher.stale.Store(true)
	return pageResponse{redirectTo: "deadletters"}, dlq.release(ctx)
}

// releaseDLQBatch only logs a failure, because no request waits for it.
func (c *Console) releaseDLQBatch(ctx context.Context, dlq *receivedDLQBatch) {
	if err := dlq.release(ctx); err != nil {
		c.cfg.Logger.ErrorContext(ctx, "console: the dead-letter queue did not close cleanly", "err", err)
	}
}

// release needs the lock.
func (dlq *receivedDLQBatch) release(ctx context.Context) error {
	batch := dlq.batch
	if batch == nil {
		return nil
	}
	dlq.releaseTimer.Stop()
	dlq.batch = nil
	dlq.deadLetters = nil
	return batch.Close(ctx)
}
