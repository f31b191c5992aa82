// Package httpretryguard tracks the HTTP requests that are made with a step's context, and can block a second one. A
// step is a handler's call to a provider, such as a payment, and should send exactly one request.
//
// net/http and most SDKs repeat a request by themselves, and report only the last try. So a success can hide a second
// payment, and "connection refused" or a status 429 can follow a try that has paid.
//
// It also blocks any request after the step's lease has ended, because another worker may have paid by then.
package httpretryguard

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http/httptrace"
	"net/textproto"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// A Guard counts a step's tries: its HTTP requests, including hidden retries. It is safe for concurrent use.
//
// For each try, net/http calls getConn, gotConn, wroteHeaderField and gotFirstResponseByte, in that order,
// as far as the try gets.
// These hooks don't say which request they belong to, and the hooks of concurrent requests interleave.
//
// Invariants, until the guard ends:
//   - No byte of a try leaves before gotConn, so counts.Sent is never too low.
//   - A header is incomplete while wroteHeaderField runs, and its connection is in conns.
//     So closing conns stops the request.
//   - With blockRetries, a guard lets one header be completed for each host.
//   - No header is completed if it begins after the lease has ended.
//   - Only a header that breaks one of these two rules closes connections.
//   - A request belongs to the innermost step. The steps around it count it, but only their leases can stop it.
//
// An ended guard counts nothing and closes nothing, because a context or a trace may outlive its step.
type Guard struct {
	lease        Lease
	blockRetries bool
	cancel       context.CancelCauseFunc
	parent       *Guard                 // of the step that this step's operation runs in, or nil
	appTrace     *httptrace.ClientTrace // the application's own trace when the step began, or nil

	num1xx atomic.Int64 // statuses 1xx since the latest response began

	mu             sync.Mutex
	counts         RequestCounts
	ended          bool
	hosts          []string   // for which a guarded step has started a header
	pendingHeaders int        // tries that have a connection, but have not started their header, and perhaps never will
	conns          []net.Conn // of those tries, and perhaps of tries beside them
}

// A Lease is a step's right to send requests.
type Lease interface {
	// Err says why the lease has ended, or returns nil. It must read the clock, and not rely on a timer: when a frozen
	// process wakes up, its steps may run before its timers do.
	Err() error
}

// RequestCounts are what a [Guard] has seen.
type RequestCounts struct {
	Sent     int   // tries that got a connection
	ReadOnly int   // the same for [WithReadOnlyRequests] contexts, which the other fields leave out
	Blocked  bool  // a second request to a host was blocked
	LeaseErr error // set if a request was blocked because a lease had ended

	attempted, awaitingResponse int
	attemptedAfterSend          bool
	readAfterSend               bool
	awaitingFinalStatus         bool // a response began with a status 1xx, and nobody has reported its final status
	lastHeader                  observedHeaderFlags
}

// An observedHeaderFlags is what the fields of a request's header have shown. HTTP/1 does not show the method.
type observedHeaderFlags struct{ afterRedirect, hasBody bool }

// ErrRedirected says that a response belongs to the GET that has followed a redirect. It fits into a record's reason.
// It must not advise http.ErrUseLastResponse: an SDK may take the 302 itself for a success, which no hook shows.
var ErrRedirected = errors.New("the client followed a redirect with a GET, whose response proves nothing; " +
	"it may have taken effect; check the URL, and see docs/providers.md#redirects")

// ErrBlocked is the cause that ends a guarded step's context. It matches [context.Canceled].
var ErrBlocked error = retryBlockedError{}

type retryBlockedError struct{}

func (retryBlockedError) Error() string { return "blocked a second HTTP request" }

func (retryBlockedError) Is(target error) bool { return target == context.Canceled }

// WithGuard returns a context whose requests are counted. If blockRetries is set, a second request to one host is
// blocked. So is any request after the lease. The context then ends. Call [Guard.End] when the step has returned.
func WithGuard(ctx context.Context, lease Lease, blockRetries bool) (context.Context, *Guard) {
	t := &Guard{lease: lease, blockRetries: blockRetries, parent: FromContext(ctx)}
	ctx = WithoutGuard(ctx)
	t.appTrace = httptrace.ContextClientTrace(ctx)
	ctx, t.cancel = context.WithCancelCause(ctx)
	trace := &httptrace.ClientTrace{
		GetConn:              t.getConn,
		GotConn:              t.gotConn,
		WroteHeaderField:     t.wroteHeaderField,
		GotFirstResponseByte: t.gotFirstResponseByte,
		Got1xxResponse:       t.got1xxResponse,
	}
	return context.WithValue(httptrace.WithClientTrace(ctx, trace), guardContextKey{}, t), t
}

// End ends the step's context, and then returns the counts by which to classify the step. It may be called again.
func (g *Guard) End() RequestCounts {
	g.cancel(nil)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.ended = true
	g.conns = nil
	return g.counts
}

// GotFinalStatus tells the guard that the step has seen its request's final status. No hook reports that after a 1xx.
func (g *Guard) GotFinalStatus() {
	if g.Counts().awaitingFinalStatus { // Otherwise an outer step's 1xx belongs to another request.
		g.updateCounts(func(c *RequestCounts) { c.awaitingFinalStatus = false })
	}
}

// Counts returns what a running step has seen so far. A nil guard has seen nothing.
// Neither has an ended one: its context may be used again, and its old counts prove nothing about that request.
func (g *Guard) Counts() RequestCounts {
	if g == nil {
		return RequestCounts{}
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ended {
		return RequestCounts{}
	}
	return g.counts
}

// NeverSent reports whether net/http tried to send a request, and no try got a connection.
// A try may still be dialing, so this is a proof only if the HTTP client has returned.
func (c RequestCounts) NeverSent() bool { return c.attempted > 0 && c.Sent == 0 }

// Redirected reports whether the client has followed a redirect, and has sent no body since.
// A 307 or 308 sends the body again, so it does not count.
//
// No hook reports a redirect, and an SDK may hide its response. But an http.Client adds a Referer to such a request,
// except from https to http.
func (c RequestCounts) Redirected() bool { return c.lastHeader.afterRedirect && !c.lastHeader.hasBody }

// A NeverSentError marks an error that counts as "no side effect" only because of [RequestCounts.NeverSent].
// That no longer holds if a concurrent request is sent before the step ends.
type NeverSentError struct{ Err error }

func (e *NeverSentError) Error() string { return e.Err.Error() }

func (e *NeverSentError) Unwrap() error { return e.Err }

// InDoubtReason says why the error of the last try cannot prove that nothing happened, or returns "".
func (c RequestCounts) InDoubtReason() string {
	doubt := c.InDoubtReasonIgnoringReads()
	if doubt == "" && c.readAfterSend {
		return "the step read after its request had left"
	}
	return doubt
}

// InDoubtReasonIgnoringReads is [RequestCounts.InDoubtReason] for a step that has succeeded: a read cannot have
// repeated its side effect. An earlier try counts even if it got a response, because a trace shows no status.
func (c RequestCounts) InDoubtReasonIgnoringReads() string {
	switch {
	case c.Sent > 1:
		return fmt.Sprintf("%d requests left in one step", c.Sent)
	case c.attemptedAfterSend:
		return "an earlier request of the step has left"
	case c.awaitingResponse > 0 || c.awaitingFinalStatus:
		return "the request left and got no response"
	}
	return ""
}

// recordReadOnlyRequest notes a read that follows the step's real request. If a step pays and then fails to fetch the
// receipt, it may return "connection refused", which must not be taken as proof that nothing was paid.
func (c *RequestCounts) recordReadOnlyRequest() {
	c.readAfterSend = c.readAfterSend || c.Sent > 0
}

// updateCounts changes the counts of this step, and of the steps around it. It skips those that have ended.
func (g *Guard) updateCounts(change func(*RequestCounts)) {
	for ; g != nil; g = g.parent {
		g.mu.Lock()
		if !g.ended {
			change(&g.counts)
		}
		g.mu.Unlock()
	}
}

// getConn blocks most second or late requests by ending their context. That spares an HTTP/2 connection, which other
// steps share: HTTP/2 looks at the context before it writes a header. Behind a proxy, addr may be the proxy's.
func (g *Guard) getConn(addr string) {
	g.updateCounts(func(c *RequestCounts) {
		c.attempted++
		c.attemptedAfterSend = c.attemptedAfterSend || c.Sent > 0
	})
	g.mu.Lock()
	defer g.mu.Unlock()
	switch err := g.leaseErrLocked(); {
	case g.ended:
	case slices.Contains(g.hosts, normalizeHost(addr)):
		g.blockRetryLocked()
	case err != nil:
		g.blockLateRequestLocked(err)
	}
}

func (g *Guard) gotConn(info httptrace.GotConnInfo) {
	dump := isDumpRequestConn(info.Conn)
	g.updateCounts(func(c *RequestCounts) {
		c.awaitingResponse++ // A dump fakes its own response.
		if dump {
			c.attempted--
		} else {
			c.Sent++
		}
	})
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.ended {
		return
	}
	g.pendingHeaders++
	if !dump && info.Conn != nil {
		g.conns = append(g.conns, info.Conn)
	}
}

// wroteHeaderField looks for a redirect, and blocks the second or late requests that getConn has not.
// Ending the context is not enough: HTTP/1 may write to an idle connection before it looks at the context, and a client
// may have dropped the cancellation.
func (g *Guard) wroteHeaderField(name string, values []string) {
	if len(values) == 0 {
		return
	}
	switch name { // HTTP/2 writes names in lower case. Both versions begin with the host.
	case "Host", ":authority":
		// A later read must not hide a redirect, so only a request with a body clears it.
		g.updateCounts(func(c *RequestCounts) { c.lastHeader = observedHeaderFlags{afterRedirect: c.Redirected()} })
		for _, conn := range g.admitRequestToHost(normalizeHost(values[0])) {
			closeConn(conn) // TLS may block here, so the lock is not held.
		}
	case "Referer", "referer": // On the first request, it can only be the application's own.
		g.updateCounts(func(c *RequestCounts) { c.lastHeader.afterRedirect = c.Sent > 1 })
	case "Content-Length", "Transfer-Encoding":
		g.updateCounts(func(c *RequestCounts) { c.lastHeader.hasBody = true })
	case ":method":
		g.updateCounts(func(c *RequestCounts) { c.lastHeader.hasBody = values[0] != "GET" && values[0] != "HEAD" })
	}
}

// closeConn survives the placeholder that quic-go passes for an HTTP/3 connection, whose Close panics.
// Only the end of the context stops such a request.
func closeConn(conn net.Conn) {
	defer func() { _ = recover() }()
	_ = conn.Close()
}

// admitRequestToHost records a request to host, and returns the connections to close if it must not be sent.
func (g *Guard) admitRequestToHost(host string) []net.Conn {
	g.mu.Lock()
	defer g.mu.Unlock()
	conns := g.conns
	g.pendingHeaders = max(g.pendingHeaders-1, 0)
	if g.pendingHeaders == 0 {
		g.conns = nil // They go back to the pool, where other steps use them.
	}
	switch err := g.leaseErrLocked(); {
	case len(conns) == 0: // The header belongs to a dump, a buffer or an http.ClientConn, or the guard has ended.
	case isCloudMetadataHost(host):
	case slices.Contains(g.hosts, host):
		g.blockRetryLocked()
		return conns
	case err != nil:
		g.blockLateRequestLocked(err)
		return conns
	case g.blockRetries:
		g.hosts = append(g.hosts, host)
	}
	return nil
}

// gotFirstResponseByte is also called for an http.ClientConn, which calls no gotConn.
func (g *Guard) gotFirstResponseByte() {
	g.num1xx.Store(0)
	g.updateCounts(func(c *RequestCounts) { c.awaitingResponse = max(c.awaitingResponse-1, 0) })
}

// max1xxResponses is how many statuses 1xx may come before a final one.
const max1xxResponses = 100

var errTooMany1xx = errors.New("the server sent too many 1xx responses")

// got1xxResponse notes that the bytes which gotFirstResponseByte saw were not the real response: a server sends 100
// Continue before it has even read the request.
//
// net/http drops its own limit on such statuses if a trace has this hook. So even an ended guard must set one.
func (g *Guard) got1xxResponse(int, textproto.MIMEHeader) error {
	g.updateCounts(func(c *RequestCounts) { c.awaitingFinalStatus = true })
	if g.num1xx.Add(1) > max1xxResponses {
		return errTooMany1xx
	}
	return nil
}

func (g *Guard) blockRetryLocked() {
	g.counts.Blocked = true
	g.cancel(ErrBlocked)
}

func (g *Guard) blockLateRequestLocked(leaseErr error) {
	g.counts.LeaseErr = leaseErr
	g.cancel(leaseErr)
}

// leaseErrLocked says why this step, or a running step around it, has no lease any more. An inner step's new lease is
// not enough, because whoever has taken the outer step over may have done its work under another key.
//
// Locks are taken from the inner step outward.
func (g *Guard) leaseErrLocked() error {
	if err := g.lease.Err(); err != nil && !g.ended {
		return err
	}
	if g.parent == nil {
		return nil
	}
	g.parent.mu.Lock()
	defer g.parent.mu.Unlock()
	return g.parent.leaseErrLocked()
}

// normalizeHost gives one spelling to a connection's address and to a Host header, which leaves out a default port.
func normalizeHost(addr string) string {
	return strings.ToLower(strings.TrimSuffix(strings.TrimSuffix(addr, ":443"), ":80"))
}

// isCloudMetadataHost reports whether host hands out a cloud machine's credentials. An SDK fetches them in several
// requests, with the context of whichever call finds them expired.
func isCloudMetadataHost(host string) bool {
	switch host {
	case "169.254.169.254", "[fd00:ec2::254]", "metadata.google.internal": // virtual machines
		return true
	case "169.254.170.2", "169.254.170.23", "[fd00:ec2::23]": // ECS, and EKS Pod Identity
		return true
	}
	return false
}

// isDumpRequestConn reports whether conn belongs to httputil.DumpRequestOut,
// which sends a request to a buffer to print it.
// The debug log of the AWS SDK does so before each request. If Go renames the type, a dump counts as a request.
func isDumpRequestConn(conn net.Conn) bool {
	return conn != nil && reflect.TypeOf(conn).String() == "*httputil.dumpConn"
}

type guardContextKey struct{}

// FromContext returns the guard of a context, or nil.
func FromContext(ctx context.Context) *Guard {
	t, _ := ctx.Value(guardContextKey{}).(*Guard)
	return t
}

// WithoutGuard returns a context whose requests no step counts or blocks. The engine makes its own calls with it,
// because an operation may run inside another operation's step.
//
// A trace that the application has added inside the step is lost, because httptrace has merged it with the guard's.
func WithoutGuard(ctx context.Context) context.Context {
	t := FromContext(ctx)
	if t == nil {
		return ctx
	}
	return unguardedContext{ctx, t.appTrace}
}

// WithReadOnlyRequests is [WithoutGuard] for the application's requests that have no side effect. They count only in
// [RequestCounts].ReadOnly. But a read that follows a counted request raises [RequestCounts.InDoubtReason], because the
// step may return the read's error.
func WithReadOnlyRequests(ctx context.Context) context.Context {
	t := FromContext(ctx)
	if t == nil {
		return ctx
	}
	// The read may fail before it reaches net/http, or use another client.
	t.updateCounts((*RequestCounts).recordReadOnlyRequest)
	ctx = context.WithValue(WithoutGuard(ctx), readOnlyContextKey{}, true)
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { t.updateCounts((*RequestCounts).recordReadOnlyRequest) },
		GotConn: func(httptrace.GotConnInfo) { t.updateCounts(func(c *RequestCounts) { c.ReadOnly++ }) },
	})
}

type readOnlyContextKey struct{}

// IsReadOnly reports whether ctx comes from [WithReadOnlyRequests], and not from a step inside that.
func IsReadOnly(ctx context.Context) bool {
	return ctx.Value(readOnlyContextKey{}) != nil && FromContext(ctx) == nil
}

type unguardedContext struct {
	context.Context //nolint:containedctx // It is a context.

	appTrace *httptrace.ClientTrace
}

// Value knows the trace by its type, because httptrace keeps its key private.
func (u unguardedContext) Value(key any) any {
	switch v := u.Context.Value(key).(type) {
	case *httptrace.ClientTrace:
		return u.appTrace
	case *Guard:
		return nil
	default:
		return v
	}
}
