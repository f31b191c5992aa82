// Package wiretap follows the HTTP requests that are made with a step's context, and can stop a second one.
//
// net/http and most SDKs repeat a request by themselves, and report only the last try. So a success can hide a second
// payment, and "connection refused" or a status 429 can follow a try that has paid.
package wiretap

import (
	"context"
	"fmt"
	"net"
	"net/http/httptrace"
	"reflect"
	"slices"
	"strings"
	"sync"
)

// A Tap counts the tries of a step. It is safe for concurrent use.
//
// For each try, net/http calls getConn, gotConn, wroteField and gotAnswer, in that order, as far as the try gets.
// These hooks don't say which request they belong to, and the hooks of concurrent requests interleave.
//
// Invariants:
//   - No byte of a try leaves before gotConn, so counts.Left is never too low.
//   - A header is incomplete while wroteField runs, and its connection is in conns. So closing conns stops the request.
//   - A guarded tap lets one header be completed for each host, even after the step has ended.
//   - A request belongs to the innermost step. The steps around it count it, but never stop it.
type Tap struct {
	guarded bool
	cancel  context.CancelCauseFunc
	parent  *Tap                   // of the step that this step's operation runs in, or nil
	foreign *httptrace.ClientTrace // the application's own trace when the step began, or nil

	mu         sync.Mutex
	counts     Counts
	hosts      []string   // for which a header was begun
	headersDue int        // tries that have a connection, but have not begun their header
	conns      []net.Conn // of those tries, and perhaps of tries beside them
}

// Counts are what a [Tap] has seen.
type Counts struct {
	Left     int  // tries that got a connection
	ReadOnly int  // the same for [ReadOnly] contexts, whose tries are in no other count
	Stopped  bool // a second request to a host was stopped

	tried, unanswered int
	triedAfterLeaving bool
}

// ErrStopped is the cause that ends a guarded step's context. It matches [context.Canceled].
var ErrStopped error = stoppedError{}

type stoppedError struct{}

func (stoppedError) Error() string        { return "a second request to one host was stopped" }
func (stoppedError) Is(target error) bool { return target == context.Canceled }

// Watch returns a context whose requests are counted. If guarded is set, a second request to one host is stopped, and
// the context ends. Call [Tap.End] when the step has returned.
func Watch(ctx context.Context, guarded bool) (context.Context, *Tap) {
	t := &Tap{guarded: guarded, parent: From(ctx)}
	ctx = Unwatched(ctx)
	t.foreign = httptrace.ContextClientTrace(ctx)
	ctx, t.cancel = context.WithCancelCause(ctx)
	trace := &httptrace.ClientTrace{GetConn: t.getConn, GotConn: t.gotConn, GotFirstResponseByte: t.gotAnswer}
	if guarded {
		trace.WroteHeaderField = t.wroteField
	}
	return context.WithValue(httptrace.WithClientTrace(ctx, trace), tapKey{}, t), t
}

// End ends the step's context.
func (t *Tap) End() { t.cancel(nil) }

// Counts returns what the tap has seen so far. A nil tap has seen nothing.
func (t *Tap) Counts() Counts {
	if t == nil {
		return Counts{}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.counts
}

// NeverLeft reports whether net/http tried to send a request, and no try got a connection.
func (c Counts) NeverLeft() bool { return c.tried > 0 && c.Left == 0 }

// Doubt says why the error of the last try cannot prove that nothing happened, or returns "".
// An earlier try counts even if it was answered, because a trace shows no status.
func (c Counts) Doubt() string {
	switch {
	case c.Left > 1:
		return fmt.Sprintf("%d requests left in one step", c.Left)
	case c.triedAfterLeaving:
		return "an earlier request of the step has left"
	case c.unanswered > 0:
		return "the request left and got no answer"
	}
	return ""
}

// count changes the counts of this step, and of the steps around it.
func (t *Tap) count(change func(*Counts)) {
	for ; t != nil; t = t.parent {
		t.mu.Lock()
		change(&t.counts)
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
	if slices.Contains(t.hosts, hostOf(addr)) {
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
	if !t.guarded {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.headersDue++
	if !dump && info.Conn != nil {
		t.conns = append(t.conns, info.Conn)
	}
}

// wroteField stops the second requests that getConn has not. Ending the context is not enough: HTTP/1 may write to an
// idle connection before it looks at the context, and a client may have dropped the cancellation.
func (t *Tap) wroteField(name string, values []string) {
	if name != "Host" && name != ":authority" || len(values) == 0 {
		return
	}
	for _, conn := range t.beginHeader(hostOf(values[0])) {
		_ = conn.Close() // TLS may block here, so the lock is not held.
	}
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
	case len(conns) == 0: // The header goes to a dump or a buffer.
	case slices.Contains(t.hosts, host):
		t.stopLocked()
		return conns
	case !servesCredentials(host):
		t.hosts = append(t.hosts, host)
	}
	return nil
}

func (t *Tap) gotAnswer() { t.count(func(c *Counts) { c.unanswered-- }) }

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
	case "169.254.170.2", "169.254.170.23", "[fd00:ec2::23]": // containers on ECS and EKS
		return true
	}
	return false
}

// isDump reports whether conn belongs to httputil.DumpRequestOut, which sends a request to a buffer to print it.
// The debug log of the AWS SDK does so before each request. If Go renames the type, a dump counts as a request.
func isDump(conn net.Conn) bool {
	return conn != nil && reflect.TypeOf(conn).String() == "*httputil.dumpConn"
}
