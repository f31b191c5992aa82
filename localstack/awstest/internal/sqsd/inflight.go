package sqsd

import (
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

type receiptHandleInput struct {
	QueueUrl          string
	ID                string `json:"Id"` // set only in batch entries
	ReceiptHandle     string
	VisibilityTimeout *int
}

// messageByHandle returns the message that a receipt handle refers to, or nil if the message no longer exists. The
// caller holds mu.
func (q *queue) messageByHandle(handle string, now time.Time) (m *message, apiErr *wire.Error) {
	if handle == "" {
		return nil, missingParameterError("ReceiptHandle")
	}
	id, ok := parseReceiptHandle(q, handle)
	if !ok {
		return nil, apiError("ReceiptHandleIsInvalid", "The input receipt handle is invalid.")
	}
	q.makeDueMessagesVisible(now)
	if m := q.byID[id]; m != nil && !q.isExpired(m, now) {
		return m, nil
	}
	return nil, nil
}

// deleteByHandle deletes a message by its receipt handle. On a standard queue, the latest handle works even if it has
// expired. AWS documents that a request with an older handle succeeds but might not delete the message; the emulator
// always keeps the message, because that is the harder case for a client. A FIFO queue rejects both expired and older
// handles.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_DeleteMessage.html
func (q *queue) deleteByHandle(in receiptHandleInput, now time.Time) *wire.Error {
	m, err := q.messageByHandle(in.ReceiptHandle, now)
	if err != nil || m == nil {
		return err // deleting twice succeeds
	}
	isLatest := m.handle == in.ReceiptHandle
	if q.fifo && (!isLatest || !m.inFlight) {
		return expiredHandleError(in)
	}
	if isLatest {
		q.remove(m)
	}
	return nil
}

// expiredHandleError returns the error for an expired receipt handle. SQS uses a different error code in batch
// responses.
func expiredHandleError(in receiptHandleInput) *wire.Error {
	const reason = "The receipt handle has expired."
	if in.ID != "" {
		return apiError("ReceiptHandleIsInvalid", reason)
	}
	return invalidValueError(in.ReceiptHandle, "ReceiptHandle", reason)
}

// maxVisibility is how long a message can stay hidden after one receive.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_ChangeMessageVisibility.html
const maxVisibility = maxVisibilitySeconds * time.Second

// changeVisibility sets a message's visibility timeout. Tests against real SQS show that a standard queue honors an
// expired receipt handle, even after a redelivery. We know of no such test for FIFO queues, so the emulator's FIFO
// queues reject expired handles, as they do for deletes.
func (q *queue) changeVisibility(in receiptHandleInput, now time.Time) *wire.Error {
	timeout, handle := in.VisibilityTimeout, in.ReceiptHandle
	if timeout == nil {
		return missingParameterError("VisibilityTimeout")
	}
	if *timeout < 0 || *timeout > maxVisibilitySeconds {
		return invalidValueError(*timeout, "VisibilityTimeout",
			"VisibilityTimeout must be an integer between 0 and 43200.")
	}
	m, err := q.messageByHandle(handle, now)
	if err != nil {
		return err
	}
	if m == nil {
		return invalidValueError(handle, "ReceiptHandle",
			"Message does not exist or is not available for visibility timeout change.")
	}
	if q.fifo && (m.handle != handle || !m.inFlight) {
		return apiError("MessageNotInflight", "The specified message isn't in flight.")
	}
	until := now.Add(time.Duration(*timeout) * time.Second)
	if until.After(m.lastReceivedAt.Add(maxVisibility)) {
		return invalidValueError(*timeout, "VisibilityTimeout",
			"Total VisibilityTimeout for the message is beyond the limit [43200 seconds].")
	}
	if !m.inFlight {
		q.markInFlight(m)
	}
	m.visibleAt = until
	q.placeInHeap(m, now)
	q.wakePolls()
	return nil
}

func (h apiHandler) deleteMessage(in receiptHandleInput) (any, *wire.Error) {
	return h.runReceiptHandleOp(in, deleteBatchEntry)
}

func (h apiHandler) changeVisibility(in receiptHandleInput) (any, *wire.Error) {
	return h.runReceiptHandleOp(in, changeVisibilityEntry)
}

func (h apiHandler) deleteMessageBatch(in batchInput[receiptHandleInput]) (any, *wire.Error) {
	return h.runReceiptHandleBatch(in, deleteBatchEntry)
}

func (h apiHandler) changeVisibilityBatch(in batchInput[receiptHandleInput]) (any, *wire.Error) {
	return h.runReceiptHandleBatch(in, changeVisibilityEntry)
}

func deleteBatchEntry(q *queue, in receiptHandleInput) *wire.Error {
	return q.deleteByHandle(in, time.Now())
}

func changeVisibilityEntry(q *queue, in receiptHandleInput) *wire.Error {
	return q.changeVisibility(in, time.Now())
}

func (h apiHandler) runReceiptHandleOp(
	in receiptHandleInput, f func(*queue, receiptHandleInput) *wire.Error,
) (any, *wire.Error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	q, err := h.queueByURL(in.QueueUrl)
	if err == nil {
		err = f(q, in)
	}
	return nil, err
}

func (h apiHandler) runReceiptHandleBatch(
	in batchInput[receiptHandleInput], f func(*queue, receiptHandleInput) *wire.Error,
) (any, *wire.Error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	q, err := h.queueByURL(in.QueueUrl)
	if err != nil {
		return nil, err
	}
	ids := []string{}
	for _, e := range in.Entries {
		ids = append(ids, e.ID)
	}
	if err := checkBatch(ids); err != nil {
		return nil, err
	}
	var res batchOutput
	for _, e := range in.Entries {
		if err := f(q, e); err != nil {
			res.addFailure(e.ID, err)
		} else {
			res.addSuccess(batchSuccessEntry{e.ID})
		}
	}
	return res, nil
}
