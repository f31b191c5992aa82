package awstest

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

// A Fault describes a failure or delay to inject into matching calls. Start with a constructor such as [FailBefore] or
// [DropResponse], set its fields as needed, and pass it to [Server.Inject]. A Fault created as a struct literal only
// runs its Before and After hooks and leaves the response unchanged.
//
// At most one fault applies to a call. Each SDK retry is a new call, so unless Times is set, retries are affected too.
type Fault struct {
	// Operation selects calls by name, for example PutItem. If empty, it matches all calls to both services.
	Operation string
	// Match narrows the fault to some calls of that operation, such as those to one table. Default: all of them.
	// It is never called concurrently. It must not block or call the server.
	Match func(Call) bool
	// Times is the number of calls that the fault applies to. Default: every matching call until the fault is removed.
	Times int
	// Before lets a test act or pause before the call is applied or rejected. It may block, but must return when its
	// context is done, which happens when the client's context is done.
	Before func(context.Context, Call)
	// After lets a test act or pause after the call is applied but before the response is sent. Like Before, it may
	// block.
	After func(context.Context, Call)

	delayBefore, delayAfter time.Duration
	err                     *wire.Error // sent instead of the response
	throttle                bool        // reject with the service's throttling code
	applyCall               bool        // apply the call even if it is rejected or dropped
	dropConn                bool        // drop the connection instead of responding
	failedEntries           []int       // batch positions to skip and report as failed
	senderFault             bool        // report failed entries as the sender's fault
}

// FailBefore rejects calls without applying them. It responds with an HTTP status and an error code, such as 500 and
// InternalServerError. The SDK retries calls that fail with status 500 or above.
func FailBefore(operation string, status int, code string) Fault {
	return Fault{Operation: operation, err: &wire.Error{Status: status, Code: code, Message: "injected: " + code}}
}

// FailAfter applies calls and then responds with an error. On AWS, too, a call that failed may have taken effect.
func FailAfter(operation string, status int, code string) Fault {
	f := FailBefore(operation, status, code)
	f.applyCall = true
	return f
}

// Throttle rejects calls as an overloaded service would. The SDK retries them.
func Throttle(operation string) Fault { return Fault{Operation: operation, throttle: true} }

// DropRequest drops the connection without applying the call. To the client, it looks the same as [DropResponse].
func DropRequest(operation string) Fault { return Fault{Operation: operation, dropConn: true} }

// DropResponse applies calls and then drops the connection instead of responding.
func DropResponse(operation string) Fault {
	return Fault{Operation: operation, dropConn: true, applyCall: true}
}

// Delay makes calls wait before they are applied, and again before the response. If the client gives up during the
// first wait, nothing is applied.
func Delay(operation string, before, after time.Duration) Fault {
	return Fault{Operation: operation, delayBefore: before, delayAfter: after}
}

// FailEntries fails the entries at the given positions of an SQS batch call, without applying them. If senderFault is
// true, the code is InvalidParameterValue. Otherwise it is InternalError, which may be retried. A call that is not a
// batch is rejected with InvalidFault.
func FailEntries(operation string, senderFault bool, positions ...int) Fault {
	return Fault{Operation: operation, senderFault: senderFault, failedEntries: positions}
}

// Once returns a copy of f that applies to only one call.
func (f Fault) Once() Fault {
	f.Times = 1
	return f
}

// WithErrorFields adds fields to the error of [FailBefore] or [FailAfter], such as the Item of a failed condition.
func (f Fault) WithErrorFields(fields map[string]any) Fault {
	if f.err != nil {
		e := *f.err
		e.Fields = fields
		f.err = &e
	}
	return f
}

// Inject adds a fault and returns a function that removes it. Removal does not affect calls that already matched. If
// several faults match a call, the oldest applies.
func (s *Server) Inject(f Fault) (remove func()) { return s.faults.add(f) }

// responseError returns the error to respond with, or nil to keep the real response.
func (f Fault) responseError(service string) *wire.Error {
	switch {
	case !f.throttle:
		return f.err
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

// faultInjector holds the injected faults of a server, oldest first.
type faultInjector struct {
	matchMu sync.Mutex // held while Match functions run, one at a time
	mu      sync.Mutex // not held during Match, which may remove a fault
	active  []*Fault
}

func (fs *faultInjector) add(f Fault) (remove func()) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	added := &f
	fs.active = append(fs.active, added)
	return func() {
		fs.mu.Lock()
		defer fs.mu.Unlock()
		fs.removeLocked(added)
	}
}

func (fs *faultInjector) removeLocked(f *Fault) {
	if i := slices.Index(fs.active, f); i >= 0 {
		fs.active = slices.Delete(slices.Clone(fs.active), i, i+1) // Clone, since snapshots share the old slice.
	}
}

func (fs *faultInjector) snapshot() []*Fault {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return slices.Clip(fs.active)
}

// match returns the oldest fault that matches c and counts the hit. If none matches, it returns the zero Fault, which
// has no effect.
func (fs *faultInjector) match(c Call) Fault {
	fs.matchMu.Lock()
	defer fs.matchMu.Unlock()
	for _, f := range fs.snapshot() {
		if !f.matches(c) {
			continue
		}
		if hit, ok := fs.countHit(f); ok {
			return hit
		}
	}
	return Fault{}
}

func (f *Fault) matches(c Call) bool {
	if f.Operation != "" && f.Operation != c.Operation {
		return false
	}
	return f.Match == nil || f.Match(c)
}

// countHit counts a hit against f.Times and removes f once it is used up. It reports false if f was already removed.
func (fs *faultInjector) countHit(f *Fault) (hit Fault, ok bool) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if !slices.Contains(fs.active, f) {
		return Fault{}, false
	}
	if f.Times > 0 {
		f.Times--
		if f.Times == 0 {
			fs.removeLocked(f)
		}
	}
	return *f, true
}

// intercept performs a call, applying the fault that matches it.
func (fs *faultInjector) intercept(ctx context.Context, svc wire.Service, c Call) (any, *wire.Error) {
	f := fs.match(c)
	runHookAndSleep(ctx, c, f.Before, f.delayBefore)
	apiErr := f.responseError(c.Service)
	if (f.dropConn || apiErr != nil) && !f.applyCall {
		dropConnectionIf(f.dropConn)
		return nil, apiErr
	}
	out, serviceErr := f.performFaultyCall(ctx, svc, c)
	runHookAndSleep(ctx, c, f.After, f.delayAfter)
	dropConnectionIf(f.dropConn)
	if apiErr != nil {
		return nil, apiErr
	}
	return out, serviceErr
}

func (f Fault) performFaultyCall(ctx context.Context, svc wire.Service, c Call) (any, *wire.Error) {
	if len(f.failedEntries) > 0 {
		return f.performPartialBatch(ctx, svc, c)
	}
	return svc.Call(ctx, c.Operation, c.Body)
}

// runHookAndSleep runs hook and then waits for d. It aborts the call if the client gives up in the meantime.
func runHookAndSleep(ctx context.Context, c Call, hook func(context.Context, Call), d time.Duration) {
	if hook != nil {
		hook(ctx, c)
		dropConnectionIf(ctx.Err() != nil)
	}
	if d > 0 {
		select {
		case <-time.After(d):
		case <-ctx.Done():
			dropConnectionIf(true)
		}
	}
}

// dropConnectionIf panics with [http.ErrAbortHandler] if drop is true, which closes the connection without a response.
func dropConnectionIf(drop bool) {
	if drop {
		panic(http.ErrAbortHandler)
	}
}

// performPartialBatch applies a batch except for the entries in f.failedEntries, which it reports as failed.
func (f Fault) performPartialBatch(ctx context.Context, svc wire.Service, c Call) (any, *wire.Error) {
	var in map[string]json.RawMessage
	var entries []json.RawMessage
	if c.Decode(&in) != nil || json.Unmarshal(in["Entries"], &entries) != nil {
		return nil, &wire.Error{
			Status: http.StatusBadRequest, Code: "InvalidFault",
			Message: "awstest: FailEntries applies only to SQS batch calls; this " + c.Operation + " has no Entries",
		}
	}
	kept, failed := f.splitOffFailedEntries(entries)
	out := map[string]any{}
	if len(kept) > 0 {
		// Both values were decoded from JSON, so they can be encoded.
		in["Entries"], _ = json.Marshal(kept)
		body, _ := json.Marshal(in)
		res, apiErr := svc.Call(ctx, c.Operation, body)
		if apiErr != nil {
			return nil, apiErr
		}
		if data, err := json.Marshal(res); err == nil {
			_ = json.Unmarshal(data, &out)
		}
	}
	failedByService, _ := out["Failed"].([]any)
	out["Failed"] = append(failedByService, failed...)
	return out, nil
}

// splitOffFailedEntries returns the entries to pass on to the service and a failure result for each of the others.
func (f Fault) splitOffFailedEntries(entries []json.RawMessage) (kept []json.RawMessage, failed []any) {
	code := "InternalError"
	if f.senderFault {
		code = "InvalidParameterValue"
	}
	for i, e := range entries {
		if !slices.Contains(f.failedEntries, i) {
			kept = append(kept, e)
			continue
		}
		var id struct{ Id string } //nolint:revive // the field's name on the wire
		_ = json.Unmarshal(e, &id)
		failed = append(failed, map[string]any{
			"Id": id.Id, "SenderFault": f.senderFault, "Code": code, "Message": "injected",
		})
	}
	return kept, failed
}
