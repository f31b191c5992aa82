// Package wiretap follows the HTTP requests that are made with a step's context, and can stop a second one.
//
// net/http and most SDKs repeat a request by themselves, and report only the last try. So a success can hide a second
// payment, and "connection refused" or a status 429 can follow a try that has paid.
package wiretap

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

// A Tap counts the tries of a step. It is safe for concurrent use.
//
// For each try, net/http calls getConn, gotConn, wroteField and gotAnswer, in that order, as far as the try gets.
// These hooks don't say which request they belong to, and the hooks of concurrent requests interleave.
//
// Invariants, until the tap ends:
//   - No byte of a try leaves before gotConn, so counts.Left is never too low.
//   - A header is incomplete while wroteField runs, and its connection is in conns. So closing conns stops the request.
//   - A guarded tap lets one header be completed for each host. Only a further header to that host closes connections.
//   - A request belongs to the innermost step. The steps around it count it, but never stop it.
//
// An ended tap counts nothing and closes nothing, because a context or a trace may outlive its step.
type Tap struct {
	guarded bool
	cancel  context.CancelCauseFunc
	parent  *Tap                   // of the step that this step's operation runs in, or nil
	foreign *httptrace.ClientTrace // the application's own trace when the step began, or nil

	interims atomic.Int64 // statuses 1xx since the latest answer began

	mu         sync.Mutex
	counts     Counts
	ended      bool
	hosts      []string   // for which a guarded step has begun a header
	headersDue int        // tries that have a connection, but have not begun their header, and perhaps never will
	conns      []net.Conn // of those tries, and perhaps of tries beside them
}

// Counts are what a [Tap] has seen.
type Counts struct {
	Left     int  // tries that got a connection
	ReadOnly int  // the same for [ReadOnly] contexts, whose tries are in no other count
	Stopped  bool // a second request to a host was stopped

	tried, unanswered int
	triedAfterLeaving bool
	readAfterLeaving  bool
	interim           bool // an answer began with a status 1xx, and nobody has reported its final status
	last              requestHeader
}

// A requestHeader is what the fields of a request's header have shown. HTTP/1 does not show the method.
type requestHeader struct{ afterRedirect, hasBody bool }

// ErrRedirected says that a response belongs to the GET that has followed a redirect. It fits into a record's reason.
// It must not advise http.ErrUseLastResponse: an SDK may take the 302 itself for a success, which no hook shows.
var ErrRedirected = errors.New("the client followed a redirect with a GET, whose response proves nothing; " +
	"it may have taken effect; check the URL, and see docs/providers.md#redirects")

// ErrStopped is the cause that ends a guarded step's context. It matches [context.Canceled].
var ErrStopped error = stoppedError{}

type stoppedError struct{}

func (stoppedError) Error() string { return "a second request to one host was stopped" }

func (stoppedError) Is(target error) bool { return target == context.Canceled }

// Watch returns a context whose requests are counted. If guarded is set, a second request to one host is stopped, and
// the context ends. Call [Tap.End] when the step has returned.
func Watch(ctx context.Context, guarded bool) (context.Context, *Tap) {
	t := &Tap{guarded: guarded, parent: From(ctx)}
	ctx = Unwatched(ctx)
	t.foreign = httptrace.ContextClientTrace(ctx)
	ctx, t.cancel = context.WithCancelCause(ctx)
	trace := &httptrace.ClientTrace{
		GetConn:              t.getConn,
		GotConn:              t.gotConn,
		WroteHeaderField:     t.wroteField,
		GotFirstResponseByte: t.gotAnswer,
		Got1xxResponse:       t.gotInterim,
	}
	return context.WithValue(httptrace.WithClientTrace(ctx, trace), tapKey{}, t), t
}

// End ends the step's context, and then returns the counts by which to judge the step. It may be called again.
func (t *Tap) End() Counts {
	t.cancel(nil)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.ended = true
	t.conns = nil
	return t.counts
}

// GotFinalStatus tells the tap that the step has seen its request's final status. No hook reports that after a 1xx.
func (t *Tap) GotFinalStatus() {
	if t.Counts().interim { // Otherwise an outer step's 1xx belongs to another request.
		t.count(func(c *Counts) { c.interim = false })
	}
}

// Counts returns what a running step has seen so far. A nil tap has seen nothing.
// Neither has an ended one: its context may be used again, and its old counts prove nothing about that request.
func (t *Tap) Counts() Counts {
	if t == nil {
		return Counts{}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended {
		return Counts{}
	}
	return t.counts
}

// NeverLeft reports whether net/http tried to send a request, and no try got a connection.
// A try may still be dialling, so this is a proof only if the HTTP client has returned.
func (c Counts) NeverLeft() bool { return c.tried > 0 && c.Left == 0 }

// Redirected reports whether the client has followed a redirect, and has sent no body since.
// A 307 or 308 sends the body again, so it does not count.
//
// No hook reports a redirect, and an SDK may hide its response. But an http.Client adds a Referer to such a request,
// except from https to http.
func (c Counts) Redirected() bool { return c.last.afterRedirect && !c.last.hasBody }

// A NeverLeftError marks an error whose verdict rests on [Counts.NeverLeft]. Another request of the step may still be
// on its way, so the verdict is void if one has left by the end of the step.
type NeverLeftError struct{ Err error }

func (e *NeverLeftError) Error() string { return e.Err.Error() }

func (e *NeverLeftError) Unwrap() error { return e.Err }

// Doubt says why the error of the last try cannot prove that nothing happened, or returns "".
func (c Counts) Doubt() string {
	doubt := c.DoubtWithoutReads()
	if doubt == "" && c.readAfterLeaving {
		return "the step read after its request had left"
	}
	return doubt
}

// DoubtWithoutReads is [Counts.Doubt] for a step that has succeeded: a read cannot have repeated its effect.
// An earlier try counts even if it was answered, because a trace shows no status.
func (c Counts) DoubtWithoutReads() string {
	switch {
	case c.Left > 1:
		return fmt.Sprintf("%d requests left in one step", c.Left)
	case c.triedAfterLeaving:
		return "an earlier request of the step has left"
	case c.unanswered > 0 || c.interim:
		return "the request left and got no answer"
	}
	return ""
}

// beginRead notes that the step's error may no longer be that of a request which has left.
func (c *Counts) beginRead() {
	c.readAfterLeaving = c.readAfterLeaving || c.Left > 0
}

// count changes the counts of this step, and of the steps around it. It skips those that have ended.
func (t *Tap) count(change func(*Counts)) {
	for ; t != nil; t = t.parent {
		t.mu.Lock()
		if !t.ended {
			change(&t.counts)
		}
		t.mu.Unlock()
	}
}

// getConn stops most second requests by ending their context. That spares an HTTP/2 connection, which other steps
// share: HTTP/2 looks at the context before it writes a header. Behind a proxy, addr may be the proxy's.
func (t *Tap) getConn(addr string) {
	t.count(func(c *Counts) {
		c.tried++
		c.triedAfterLeaving = c.triedAfterLeaving || c.Left > 0
	})
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.ended && slices.Contains(t.hosts, hostOf(addr)) {
		t.stopLocked()
	}
}

func (t *Tap) gotConn(info httptrace.GotConnInfo) {
	dump := isDump(info.Conn)
	t.count(func(c *Counts) {
		c.unanswered++ // A dump answers itself.
		if dump {
			c.tried--
		} else {
			c.Left++
		}
	})
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.ended {
		return
	}
	t.headersDue++
	if !dump && info.Conn != nil {
		t.conns = append(t.conns, info.Conn)
	}
}

// wroteField looks for a redirect, and stops the second requests that getConn has not.
// Ending the context is not enough: HTTP/1 may write to an idle connection before it looks at the context, and a client
// may have dropped the cancellation.
func (t *Tap) wroteField(name string, values []string) {
	if len(values) == 0 {
		return
	}
	switch name { // HTTP/2 writes names in lower case. Both versions begin with the host.
	case "Host", ":authority":
		// A later read must not hide a redirect, so only a request with a body clears it.
		t.count(func(c *Counts) { c.last = requestHeader{afterRedirect: c.Redirected()} })
		for _, conn := range t.beginHeader(hostOf(values[0])) {
			closeConn(conn) // TLS may block here, so the lock is not held.
		}
	case "Referer", "referer": // On the first request, it can only be the application's own.
		t.count(func(c *Counts) { c.last.afterRedirect = c.Left > 1 })
	case "Content-Length", "Transfer-Encoding":
		t.count(func(c *Counts) { c.last.hasBody = true })
	case ":method":
		t.count(func(c *Counts) { c.last.hasBody = values[0] != "GET" && values[0] != "HEAD" })
	}
}

// closeConn survives the placeholder that quic-go passes for an HTTP/3 connection, whose Close panics.
// Only the end of the context stops such a request.
func closeConn(conn net.Conn) {
	defer func() { _ = recover() }()
	_ = conn.Close()
}

// beginHeader notes a request to host, and returns the connections to close if it must not leave.
func (t *Tap) beginHeader(host string) []net.Conn {
	t.mu.Lock()
	defer t.mu.Unlock()
	conns := t.conns
	t.headersDue = max(t.headersDue-1, 0)
	if t.headersDue == 0 {
		t.conns = nil // They go back to the pool, where other steps use them.
	}
	switch {
	case len(conns) == 0: // The header belongs to a dump, a buffer or an http.ClientConn, or the tap has ended.
	case servesCredentials(host):
	case slices.Contains(t.hosts, host):
		t.stopLocked()
		return conns
	case t.guarded:
		t.hosts = append(t.hosts, host)
	}
	return nil
}

// gotAnswer is also called for an http.ClientConn, which calls no gotConn.
func (t *Tap) gotAnswer() {
	t.interims.Store(0)
	t.count(func(c *Counts) { c.unanswered = max(c.unanswered-1, 0) })
}

// maxInterims is how many statuses 1xx may come before a final one.
const maxInterims = 100

var errEndlessInterims = errors.New("the server sent too many 1xx responses")

// gotInterim takes back gotAnswer: a server sends 100 Continue before it has even read the request.
//
// net/http drops its own limit on such statuses if a trace has this hook. So even an ended tap must set one.
func (t *Tap) gotInterim(int, textproto.MIMEHeader) error {
	t.count(func(c *Counts) { c.interim = true })
	if t.interims.Add(1) > maxInterims {
		return errEndlessInterims
	}
	return nil
}

func (t *Tap) stopLocked() {
	t.counts.Stopped = true
	t.cancel(ErrStopped)
}

// hostOf gives one spelling to a connection's address and to a Host header, which leaves out a default port.
func hostOf(addr string) string {
	return strings.ToLower(strings.TrimSuffix(strings.TrimSuffix(addr, ":443"), ":80"))
}

// servesCredentials reports whether host hands out a cloud machine's credentials. An SDK fetches them in several
// requests, with the context of whichever call finds them expired.
func servesCredentials(host string) bool {
	switch host {
	case "169.254.169.254", "[fd00:ec2::254]", "metadata.google.internal": // virtual machines
		return true
	case "169.254.170.2", "169.254.170.23", "[fd00:ec2::23]": // ECS, and EKS Pod Identity
		return true
	}
	return false
}

// isDump reports whether conn belongs to httputil.DumpRequestOut, which sends a request to a buffer to print it.
// The debug log of the AWS SDK does so before each request. If Go renames the type, a dump counts as a request.
func isDump(conn net.Conn) bool {
	return conn != nil && reflect.TypeOf(conn).String() == "*httputil.dumpConn"
}

type tapKey struct{}

// From returns the tap of a context, or nil.
func From(ctx context.Context) *Tap {
	t, _ := ctx.Value(tapKey{}).(*Tap)
	return t
}

// Unwatched returns a context whose requests no step counts or stops. The ledger makes its own calls with it, because
// an operation may run inside another operation's step.
//
// A trace that the application has added inside the step is lost, because httptrace has merged it with the tap's.
func Unwatched(ctx context.Context) context.Context {
	t := From(ctx)
	if t == nil {
		return ctx
	}
	return unwatched{ctx, t.foreign}
}

// ReadOnly is [Unwatched] for the application's requests that have no effect. They count only in [Counts].ReadOnly.
// But a read that follows a counted request raises [Counts.Doubt], because the step may return the read's error.
func ReadOnly(ctx context.Context) context.Context {
	t := From(ctx)
	if t == nil {
		return ctx
	}
	t.count((*Counts).beginRead) // The read may fail before it reaches net/http, or use another client.
	ctx = context.WithValue(Unwatched(ctx), readOnlyKey{}, true)
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { t.count((*Counts).beginRead) },
		GotConn: func(httptrace.GotConnInfo) { t.count(func(c *Counts) { c.ReadOnly++ }) },
	})
}

type readOnlyKey struct{}

// IsReadOnly reports whether ctx comes from [ReadOnly], and not from a step inside that.
func IsReadOnly(ctx context.Context) bool { return ctx.Value(readOnlyKey{}) != nil && From(ctx) == nil }

type unwatched struct {
	context.Context //nolint:containedctx // It is a context.

	foreign *httptrace.ClientTrace
}

// Value knows the trace by its type, because httptrace keeps its key private.
func (u unwatched) Value(key any) any {
	switch v := u.Context.Value(key).(type) {
	case *httptrace.ClientTrace:
		return u.foreign
	case *Tap:
		return nil
	default:
		return v
	}
}
