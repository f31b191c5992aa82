package sqsd

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

// SQS limits. Some of these numbers are also hard-coded in error messages.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-quotas.html
const (
	maxBatch               = 10  // entries per batch and messages per receive
	maxAttributes          = 10  // attributes per message
	maxNameLength          = 80  // length of a queue name or batch entry ID
	maxAttributeNameLength = 256 // length of an attribute name or type
	maxIDLength            = 128 // length of a group ID, deduplication ID or receive attempt ID
	maxQueuesListed        = 1000
	maxReceiveCount        = 1000
	maxDelaySeconds        = 900
	maxWaitSeconds         = 20
	maxVisibilitySeconds   = 43200
)

// Server emulates SQS for one account in one region. It is safe for concurrent use.
type Server struct {
	region, account string
	maxInFlight     int // limit on in-flight messages per queue

	mu     sync.Mutex // not held while a long poll is waiting
	queues map[string]*queue
	serial int64
}

// New returns a server with no queues.
func New(region, account string) *Server { return NewWithInFlightLimit(region, account, maxInFlight) }

// NewWithInFlightLimit is like New, but sets a custom limit on in-flight messages.
func NewWithInFlightLimit(region, account string, inFlight int) *Server {
	return &Server{region: region, account: account, maxInFlight: inFlight, queues: map[string]*queue{}}
}

// WithHost returns a view of the server that uses host in queue URLs.
func (s *Server) WithHost(host string) wire.Service { return apiHandler{s, host} }

// An apiHandler serves API calls for a Server, using host in the queue URLs that it returns.
type apiHandler struct {
	*Server

	host string
}

// Call implements [wire.Service].
func (h apiHandler) Call(ctx context.Context, op string, body []byte) (any, *wire.Error) {
	switch op {
	case "SendMessage":
		return decodeAndRun(body, h.sendMessage)
	case "SendMessageBatch":
		return decodeAndRun(body, h.sendMessageBatch)
	case "ReceiveMessage":
		return decodeAndRun(body, func(in receiveInput) (any, *wire.Error) { return h.receiveMessage(ctx, in) })
	case "DeleteMessage":
		return decodeAndRun(body, h.deleteMessage)
	case "DeleteMessageBatch":
		return decodeAndRun(body, h.deleteMessageBatch)
	case "ChangeMessageVisibility":
		return decodeAndRun(body, h.changeVisibility)
	case "ChangeMessageVisibilityBatch":
		return decodeAndRun(body, h.changeVisibilityBatch)
	}
	return h.callQueueOperation(op, body)
}

func (h apiHandler) callQueueOperation(op string, body []byte) (any, *wire.Error) {
	switch op {
	case "CreateQueue":
		return decodeAndRun(body, h.createQueue)
	case "GetQueueUrl":
		return decodeAndRun(body, h.getQueueURL)
	case "ListQueues":
		return decodeAndRun(body, h.listQueues)
	case "DeleteQueue":
		return decodeAndRun(body, h.deleteQueue)
	case "PurgeQueue":
		return decodeAndRun(body, h.purgeQueue)
	case "GetQueueAttributes":
		return decodeAndRun(body, h.getQueueAttributes)
	case "SetQueueAttributes":
		return decodeAndRun(body, h.setQueueAttributes)
	case "StartMessageMoveTask":
		return decodeAndRun(body, h.startMessageMoveTask)
	}
	return nil, apiError("UnknownOperationException", "awstest does not support the operation %s", op)
}

func decodeAndRun[T any](body []byte, f func(T) (any, *wire.Error)) (any, *wire.Error) {
	var in T
	if err := json.Unmarshal(body, &in); err != nil {
		return nil, apiError("SerializationException", "cannot decode the JSON request body: %v", err)
	}
	return f(in)
}

// queueByURL returns the queue with the given URL. It ignores the host, because a server can be reached under several
// host names. The caller holds mu.
func (s *Server) queueByURL(url string) (*queue, *wire.Error) {
	if url == "" {
		return nil, missingParameterError("QueueUrl")
	}
	rest, name := cutLast(url, '/')
	if _, account := cutLast(rest, '/'); rest != "" && account != s.account {
		return nil, queueNotFoundError() // the URL refers to a queue in a different account
	}
	if q := s.queues[name]; q != nil {
		return q, nil
	}
	return nil, queueNotFoundError()
}

func cutLast(s string, sep byte) (before, after string) {
	i := strings.LastIndexByte(s, sep)
	return s[:max(i, 0)], s[i+1:]
}

// codePrefix is prepended to the error codes that are defined in the SDK's service model.
const codePrefix = "com.amazonaws.sqs#"

// queryProtocolErrorCode translates an error code to its equivalent in the legacy query protocol. It returns "" if the
// SDK's service model does not define the error.
func queryProtocolErrorCode(code string) string {
	switch code {
	case "QueueDoesNotExist":
		return "AWS.SimpleQueueService.NonExistentQueue"
	case "QueueNameExists":
		return "QueueAlreadyExists"
	case "KmsAccessDenied", "KmsDisabled", "KmsInvalidKeyUsage", "KmsInvalidState", "KmsNotFound":
		return "KMS." + strings.TrimPrefix(code, "Kms") + "Exception"
	case "KmsOptInRequired":
		return "KMS.OptInRequired"
	case "KmsThrottled":
		return "KMS.ThrottlingException"
	case "MessageNotInflight", "TooManyEntriesInBatchRequest", "EmptyBatchRequest", "BatchEntryIdsNotDistinct",
		"InvalidBatchEntryId", "BatchRequestTooLong", "UnsupportedOperation":
		return "AWS.SimpleQueueService." + code
	case "ReceiptHandleIsInvalid", "OverLimit", "InvalidMessageContents",
		"InvalidAttributeName", "InvalidAttributeValue",
		"InvalidAddress", "ResourceNotFoundException", "RequestThrottled":
		return code
	}
	return ""
}

// QueryErrorHeader returns the value of the x-amzn-query-error header for an error code. ok is false if the code has no
// such header. SDKs report the code in this header instead of the one in the response body.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-json-faqs.html
func QueryErrorHeader(code string) (value string, ok bool) {
	q := queryProtocolErrorCode(trimErrorCodePrefix(code))
	return q + ";Sender", q != ""
}

func trimErrorCodePrefix(code string) string { return strings.TrimPrefix(code, codePrefix) }

func apiError(code, format string, args ...any) *wire.Error {
	if queryProtocolErrorCode(code) != "" {
		code = codePrefix + code
	}
	return &wire.Error{Status: http.StatusBadRequest, Code: code, Message: fmt.Sprintf(format, args...)}
}

func missingParameterError(parameter string) *wire.Error {
	return apiError("MissingParameter", "The request must contain the parameter %s.", parameter)
}

// invalidValueError returns SQS's validation error for one parameter.
func invalidValueError(value any, parameter, reason string, args ...any) *wire.Error {
	return apiError("InvalidParameterValue", "Value %v for parameter %s is invalid. Reason: %s",
		value, parameter, fmt.Sprintf(reason, args...))
}

func queueNotFoundError() *wire.Error {
	return apiError("QueueDoesNotExist", "The specified queue does not exist.")
}

type batchInput[T any] struct {
	QueueUrl string
	Entries  []T
}

// checkBatch validates the number of entries and their IDs. The same rules apply to every batch operation.
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/APIReference/API_SendMessageBatch.html#API_SendMessageBatch_Errors
func checkBatch(ids []string) *wire.Error {
	if len(ids) == 0 {
		return apiError("EmptyBatchRequest", "There should be at least one entry in the request.")
	}
	if len(ids) > maxBatch {
		return apiError("TooManyEntriesInBatchRequest",
			"Maximum number of entries per request are 10. You have sent %d.",
			len(ids))
	}
	seen := map[string]bool{}
	for _, id := range ids {
		if !isValidName(id, maxNameLength) {
			return apiError("InvalidBatchEntryId", "A batch entry id can only contain alphanumeric characters, "+
				"hyphens and underscores. It can be at most 80 letters long.")
		}
		if seen[id] {
			return apiError("BatchEntryIdsNotDistinct", "Id %s repeated.", id)
		}
		seen[id] = true
	}
	return nil
}

// batchOutput is the response to a batch call: the entries that succeeded, and those that failed.
type batchOutput struct {
	Successful []any
	Failed     []batchErrorEntry `json:",omitempty"`
}

type batchErrorEntry struct {
	ID            string `json:"Id"`
	SenderFault   bool
	Code, Message string
}

type batchSuccessEntry struct {
	ID string `json:"Id"`
}

func (o *batchOutput) addSuccess(entry any) { o.Successful = append(o.Successful, entry) }

// addFailure adds a failed entry with SenderFault set. Only injected faults are reported as server-side failures.
func (o *batchOutput) addFailure(id string, err *wire.Error) {
	o.Failed = append(o.Failed, batchErrorEntry{
		ID: id, SenderFault: true, Code: trimErrorCodePrefix(err.Code), Message: err.Message,
	})
}

// MessageSnapshot is a snapshot of one queued message.
type MessageSnapshot struct {
	ID, Body          string
	Attributes        map[string]string // binary values as base64
	SentAt, VisibleAt time.Time
	ReceiveCount      int
	InFlight          bool
	Group             string // MessageGroupId
	SourceQueueARN    string // ARN of the queue that dead-lettered it
}

// Messages returns a snapshot of a queue in arrival order, or nil if there is no such queue.
func (s *Server) Messages(name string) []MessageSnapshot {
	s.mu.Lock()
	defer s.mu.Unlock()
	q := s.queues[name]
	if q == nil {
		return nil
	}
	out := []MessageSnapshot{}
	for _, m := range q.liveMessages(time.Now()) {
		attrs := map[string]string{}
		for n, v := range m.attributes {
			attrs[n] = v.text()
		}
		out = append(out, MessageSnapshot{
			ID: m.id, Body: m.body, Attributes: attrs, SentAt: m.sentAt, VisibleAt: m.visibleAt,
			ReceiveCount: m.receiveCount,
			InFlight:     m.inFlight, Group: m.group, SourceQueueARN: m.sourceQueueARN,
		})
	}
	return out
}
