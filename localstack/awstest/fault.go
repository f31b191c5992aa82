package awstest

import (
	"context"
	"net/http"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

// A Fault makes matching calls go wrong. Start with a constructor such as [FailBefore] or [DropAnswer], and set its
// fields as needed. A Fault literal only runs its hooks.
type Fault struct {
	// Operation selects calls by name, for example PutItem. If empty, it matches all calls to both services.
	Operation string
	// Match, if not nil, selects among the calls of that operation. It is never called concurrently. It must not block
	// or call the server.
	Match func(Call) bool
	// Times is how many calls the fault hits. Zero means every call until the fault is removed.
	Times int
	// Before, if not nil, runs before the call is applied or refused. It may block, but must return when its context
	// ends. That context ends with the client's.
	Before func(context.Context, Call)
	// After, if not nil, is called when the call was applied, before it is answered. It may wait like Before.
	After func(context.Context, Call)

	before, after time.Duration // waits around the call
	refuse        *wire.Error   // sent instead of the response
	throttle      bool          // refuse with the service's throttling code
	apply         bool          // apply the call even if it is refused or dropped
	drop          bool          // cut the connection instead of responding
	entries       []int         // batch positions to skip and report as failed
	sender        bool          // report failed entries as the sender's fault
}

// FailBefore refuses calls without applying them. It responds with an HTTP status and an error code, such as 500 and
// InternalServerError. The SDK retries calls that fail with status 500 or above.
func FailBefore(operation string, status int, code string) Fault {
	return Fault{Operation: operation, refuse: &wire.Error{Status: status, Code: code, Message: "injected: " + code}}
}

// FailAfter applies calls and then responds with an error. On AWS, too, a call that failed may have taken effect.
func FailAfter(operation string, status int, code string) Fault {
	f := FailBefore(operation, status, code)
	f.apply = true
	return f
}

// Throttle refuses calls as an overloaded service does. The SDK retries them.
func Throttle(operation string) Fault { return Fault{Operation: operation, throttle: true} }

// DropRequest cuts the connection without applying the call. The client cannot tell it from [DropAnswer].
func DropRequest(operation string) Fault { return Fault{Operation: operation, drop: true} }

// DropAnswer applies calls and cuts the connection instead of answering.
func DropAnswer(operation string) Fault { return Fault{Operation: operation, drop: true, apply: true} }

// Delay makes calls wait before they are applied, and again before the response. If the client gives up during the
// first wait, nothing is applied.
func Delay(operation string, before, after time.Duration) Fault {
	return Fault{Operation: operation, before: before, after: after}
}

// FailEntries fails the entries at these positions of an SQS batch call, without applying them. If sender is true, the
// code is InvalidParameterValue. Otherwise it is InternalError, which may be retried. A call that is not a batch is
// refused with InvalidFault.
func FailEntries(operation string, sender bool, positions ...int) Fault {
	return Fault{Operation: operation, sender: sender, entries: positions}
}

// Once makes a fault hit one call only.
func (f Fault) Once() Fault {
	f.Times = 1
	return f
}

// With adds fields to the error response, for example the Item of a failed condition.
func (f Fault) With(fields map[string]any) Fault {
	if f.refuse != nil {
		e := *f.refuse
		e.Fields = fields
		f.refuse = &e
	}
	return f
}

// Inject adds a fault and returns a function that removes it. Removal does not affect calls that were already hit. If
// several faults match a call, the oldest applies.
func (s *Server) Inject(f Fault) (remove func()) { return s.faults.add(f) }

// refusal returns the error to respond with, or nil to keep the real response.
func (f Fault) refusal(service string) *wire.Error {
	switch {
	case !f.throttle:
		return f.refuse
	case service == serviceDynamo:
		return &wire.Error{
			Status:  http.StatusBadRequest,
			Code:    "com.amazonaws.dynamodb.v20120810#ProvisionedThroughputExceededException",
			Message: "injected: the level of configured provisioned throughput for the table was exceeded",
		}
	default:
		return &wire.Error{
			Status: http.StatusBadRequest, Code: "ThrottlingException", Message: "injected: rate exceeded",
		}
	}
}
