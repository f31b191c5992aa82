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

// A Fault makes matching calls go wrong. Start with a constructor such as [FailBefore] or [DropResponse], set its
// fields as needed, and pass it to [Server.Inject].
// A Fault literal changes no response, and only runs Before and After.
//
// At most one fault hits a call. Each retry by the SDK is a new call, so a fault without Times hits the retries too.
type Fault struct {
	// Operation selects calls by name, for example PutItem. If empty, it matches all calls to both services.
	Operation string
	// Match narrows the fault to some calls of that operation, such as those to one table. Default: all of them.
	// It is never called concurrently. It must not block or call the server.
	Match func(Call) bool
	// Times ends the fault after this many hits. Default: it lasts until it is removed.
	Times int
	// Before lets a test act or pause before the call is applied or rejected. It may block, but must return when its
	// context ends. That context ends with the client's.
	Before func(context.Context, Call)
	// After lets a test act or pause between the call's effect and its response. It may block like Before.
	After func(context.Context, Call)

	delayBefore, delayAfter time.Duration
	err                     *wire.Error // sent instead of the response
	throttle                bool        // reject with the service's throttling code
	applyCall               bool        // apply the call even if it is rejected or dropped
	dropConn                bool        // cut the connection instead of responding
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

// Throttle rejects calls as an overloaded service does. The SDK retries them.
func Throttle(operation string) Fault { return Fault{Operation: operation, throttle: true} }

// DropRequest cuts the connection without applying the call. The client cannot tell it from [DropResponse].
func DropRequest(operation string) Fault { return Fault{Operation: operation, dropConn: true} }

// DropResponse applies calls and cuts the connection instead of responding.
func DropResponse(operation string) Fault {
	return Fault{Operation: operation, dropConn: true, applyCall: true}
}

// Delay makes calls wait before they are applied, and again before the response. If the client gives up during the
// first wait, nothing is applied.
func Delay(operation string, before, after time.Duration) Fault {
	return Fault{Operation: operation, delayBefore: before, delayAfter: after}
}

// FailEntries fails the entries at these positions of an SQS batch call, without applying them. If sender is true, the
// code is InvalidParameterValue. Otherwise it is InternalError, which may be retried. A call that is not a batch is
// rejected with InvalidFault.
func FailEntries(operation string, sender bool, positions ...int) Fault {
	return Fault{Operation: operation, senderFault: sender, failedEntries: positions}
}

// Once makes a fault hit one call only.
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

// Inject adds a fault and returns a function that removes it. Removal does not affect calls that were already hit. If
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
	p := &f
	fs.active = append(fs.active, p)
	return func() {
		fs.mu.Lock()
		defer fs.mu.Unlock()
		fs.removeLocked(p)
	}
}

func (fs *faultInjector) removeLocked(p *Fault) {
	if i := slices.Index(fs.active, p); i >= 0 {
		fs.active = slices.Delete(slices.Clone(fs.active), i, i+1) // snapshot's callers still read the old one
	}
}

func (fs *faultInjector) snapshot() []*Fault {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return slices.Clip(fs.active)
}

// match returns the fault that matches a call, and counts the hit. If none matches, it returns the harmless zero Fault.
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

// countHit counts a hit; ok is false if the fault was removed meanwhile.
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

// runHookAndSleep runs a hook, and then waits for d. It aborts the call if the client gives up meanwhile.
func runHookAndSleep(ctx context.Context, c Call, hook func(context.Context, Call), d time.Duration) {
	if hook != nil {
		hook(ctx, c)
		dropConnectionIf(ctx.Err() != nil)
	}
	if d > 0 {
		t := time.NewTimer(d)
		defer t.Stop()
		select {
		case <-t.C:
		case <-ctx.Done():
			dropConnectionIf(true)
		}
	}
}

// dropConnectionIf ends the connection without a response. It then does not return.
func dropConnectionIf(drop bool) {
	if drop {
		panic(http.ErrAbortHandler)
	}
}

// performPartialBatch applies a batch without the fault's entries, and reports those as failed.
func (f Fault) performPartialBatch(ctx context.Context, svc wire.Service, c Call) (any, *wire.Error) {
	var in map[string]json.RawMessage
	var entries []json.RawMessage
	if c.Decode(&in) != nil || json.Unmarshal(in["Entries"], &entries) != nil {
		return nil, &wire.Error{
			Status: http.StatusBadRequest, Code: "InvalidFault",
			Message: "awstest: FailEntries is for the batch calls of SQS; this " + c.Operation + " has no Entries",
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

// splitOffFailedEntries returns the entries that reach the service, and the response's failure for each of the others.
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
