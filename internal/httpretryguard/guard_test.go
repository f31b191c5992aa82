package httpretryguard_test

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"testing"

	"github.com/claimonce/claimonce/internal/httpretryguard"
)

// These tests call the httptrace hooks directly in order to control their order. The tests in package provider exercise
// the guard through net/http.

type lease struct{ err error }

func (l *lease) Err() error { return l.err }

type conn struct {
	net.Conn

	closed bool
}

func (c *conn) Close() error {
	c.closed = true
	return nil
}

// connect simulates a request obtaining a connection to addr.
func connect(ctx context.Context, addr string) *conn {
	c, trace := &conn{}, httptrace.ContextClientTrace(ctx)
	trace.GetConn(addr)
	trace.GotConn(httptrace.GotConnInfo{Conn: c})
	return c
}

func writeHeader(ctx context.Context, host string) {
	httptrace.ContextClientTrace(ctx).WroteHeaderField("Host", []string{host})
}

// send simulates a request to host through a proxy and reports whether the guard allowed it.
func send(ctx context.Context, host string) bool {
	c := connect(ctx, "proxy.test:3128")
	writeHeader(ctx, host)
	return !c.closed
}

func TestSecondRequestIsBlockedUnlessOneFetchesCloudCredentials(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		first, second string
		leaves        bool
	}{
		{"bank.test", "bank.test", false},
		{"bank.test", "BANK.test:443", false},
		{"bank.test:80", "bank.test", false},
		{"", "", false},
		{"169.254.bank.test", "169.254.bank.test", false},
		{"bank.test", "backup.test", false},
		{"bank.test:8443", "bank.test", false},
		{"sts.bank.test", "bank.test", false},
		{"sts.s3.amazonaws.com", "bank.test", false},
		{"sts.amazonaws.com", "bank.test", true},
		{"sts.us-east-1.amazonaws.com:443", "bank.test", true},
		{"sts-fips.us-gov-west-1.amazonaws.com", "bank.test", true},
		{"sts.cn-north-1.amazonaws.com.cn", "bank.test", true},
		{"sts.eu-west-1.api.aws", "bank.test", true},
		{"sts.eusc-de-east-1.amazonaws.eu", "bank.test", true},
		{"portal.sso.eu-west-1.amazonaws.com", "bank.test", true},
		{"oidc.eu-west-1.amazonaws.com", "portal.sso-fips.us-east-1.amazonaws.com", true},
		{"oidc.bank.test", "bank.test", false},
		{"oidc.s3.amazonaws.com", "bank.test", false},
		{"169.254.169.254", "169.254.169.254", true},
		{"[fd00:ec2::23]", "[fd00:ec2::23]", true},
	} {
		ctx, guard := httpretryguard.WithGuard(t.Context(), &lease{}, true)
		if !send(ctx, c.first) {
			t.Errorf("%q: the first request was blocked", c.first)
		}
		if left := send(ctx, c.second); left != c.leaves || guard.Counts().Blocked == c.leaves {
			t.Errorf("%q after %q: got sent=%t and %+v, want sent=%t",
				c.second, c.first, left, guard.Counts(), c.leaves)
		}
	}
}

func TestContainerCredentialsHostIsExemptOnlyOnItsOwnPort(t *testing.T) {
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", "http://127.0.0.1:9911/role")
	for host, exempt := range map[string]bool{"127.0.0.1:9911": true, "127.0.0.1:8080": false, "": false} {
		ctx, _ := httpretryguard.WithGuard(t.Context(), &lease{}, true)
		if send(ctx, host); send(ctx, "bank.test") != exempt {
			t.Errorf("after a request to %q: got sent=%t, want %t", host, !exempt, exempt)
		}
	}
}

func TestGuardNamesBothHostsOnlyIfTheyDiffer(t *testing.T) {
	t.Parallel()
	for addr, want := range map[string]string{"books.test:443": "books.test", "BANK.test:443": ""} {
		ctx, guard := httpretryguard.WithGuard(t.Context(), &lease{}, true)
		send(ctx, "169.254.169.254")
		send(ctx, "bank.test")
		httptrace.ContextClientTrace(ctx).GetConn(addr)
		if got := guard.End(); !got.Blocked || got.Host != "bank.test" || got.SecondHost != want {
			t.Errorf("%s: got %+v, want it blocked with the hosts bank.test and %q", addr, got, want)
		}
	}
}

func TestContextIsCanceledBeforeSecondRequestConnects(t *testing.T) {
	t.Parallel()
	ctx, _ := httpretryguard.WithGuard(t.Context(), &lease{}, true)
	first := connect(ctx, "bank.test:443")
	writeHeader(ctx, "bank.test")
	httptrace.ContextClientTrace(ctx).GetConn("backup.test:443")
	if cause := context.Cause(ctx); !errors.Is(cause, httpretryguard.ErrBlocked) ||
		!errors.Is(cause, context.Canceled) {
		t.Errorf("got cause %v, want it to match both ErrBlocked and context.Canceled", cause)
	}
	if first.closed {
		t.Error("the first request's connection was closed")
	}
}

// The trace hooks don't identify which request is writing its header, so the guard must close every connection that the
// duplicate request might be using, not just the most recent one.
func TestConcurrentRequestsCloseBothConnections(t *testing.T) {
	t.Parallel()
	ctx, _ := httpretryguard.WithGuard(t.Context(), &lease{}, true)
	earlier := connect(ctx, "sts.amazonaws.com:443")
	writeHeader(ctx, "sts.amazonaws.com")
	a, b := connect(ctx, "bank.test:443"), connect(ctx, "bank.test:443")
	writeHeader(ctx, "bank.test")
	writeHeader(ctx, "bank.test")
	if !a.closed || !b.closed || earlier.closed {
		t.Errorf("got closed %t and %t, and %t for the earlier connection; want true, true and false",
			a.closed, b.closed, earlier.closed)
	}
}

func TestGuardStopsCountingAndBlockingAfterEnd(t *testing.T) {
	t.Parallel()
	for _, blockRetries := range []bool{true, false} {
		ctx, guard := httpretryguard.WithGuard(t.Context(), &lease{}, blockRetries)
		send(ctx, "bank.test")
		httptrace.ContextClientTrace(ctx).GetConn("dead.test:443") // This request never gets a connection.
		waiting := connect(ctx, "proxy.test:3128")
		counts := guard.End()
		if ctx.Err() == nil {
			t.Errorf("blockRetries=%t: End did not cancel the context", blockRetries)
		}
		writeHeader(ctx, "bank.test")
		later := connect(ctx, "bank.test:443")
		writeHeader(ctx, "bank.test")
		if waiting.closed || later.closed || guard.End() != counts {
			t.Errorf("blockRetries=%t: got closed %t and %t, counts %+v; want open connections and %+v",
				blockRetries, waiting.closed, later.closed, guard.End(), counts)
		}
	}
}

// HTTP/2 does not write the header of a canceled request, so the guard still tracks its connection. Other steps share
// that connection, so a later request that is allowed must not cause it to be closed.
func TestAllowedRequestDoesNotCloseConnections(t *testing.T) {
	t.Parallel()
	ctx, guard := httpretryguard.WithGuard(t.Context(), &lease{}, true)
	send(ctx, "bank.test")
	shared := connect(ctx, "bank.test:443")
	if !send(ctx, "169.254.169.254") || shared.closed {
		t.Error("a request for credentials closed a connection during the step")
	}
	guard.End()
	if !send(ctx, "169.254.169.254") || shared.closed {
		t.Error("a request for credentials closed a connection after the step")
	}
}

func TestInterimResponsesAreLimitedTo100PerRequest(t *testing.T) {
	t.Parallel()
	ctx, guard := httpretryguard.WithGuard(t.Context(), &lease{}, true)
	trace := httptrace.ContextClientTrace(ctx)
	for _, when := range []string{"during the step", "after the step"} {
		trace.GotFirstResponseByte()
		for n := 1; n <= 101; n++ {
			if err := trace.Got1xxResponse(103, nil); (err != nil) != (n > 100) {
				t.Fatalf("%s: got %v for 1xx response number %d", when, err, n)
			}
		}
		guard.End()
	}
}

// A http3Conn mimics the stub connection that quic-go passes to the trace hooks for HTTP/3.
type http3Conn struct{ net.Conn }

func (http3Conn) Close() error { panic("connection operation prohibited") }

func TestContextIsCanceledEvenIfConnClosePanics(t *testing.T) {
	t.Parallel()
	ctx, _ := httpretryguard.WithGuard(t.Context(), &lease{}, true)
	for range 2 {
		httptrace.ContextClientTrace(ctx).GotConn(httptrace.GotConnInfo{Conn: http3Conn{}})
		writeHeader(ctx, "bank.test")
	}
	if cause := context.Cause(ctx); !errors.Is(cause, httpretryguard.ErrBlocked) {
		t.Errorf("got the cause %v, want ErrBlocked", cause)
	}
}

func TestFinalStatusInInnerStepLeavesOuterStepInDoubt(t *testing.T) {
	t.Parallel()
	ctx, outer := httpretryguard.WithGuard(t.Context(), &lease{}, true)
	send(ctx, "bank.test")
	trace := httptrace.ContextClientTrace(ctx)
	trace.GotFirstResponseByte()
	_ = trace.Got1xxResponse(100, nil)
	_, inner := httpretryguard.WithGuard(ctx, &lease{}, true)
	inner.GotFinalStatus()
	if outer.End().InDoubtReason() == "" {
		t.Error("InDoubtReason is empty, want the outer step to be in doubt")
	}
}

// A step may start background work that outlives both the step and its lease.
func TestExpiredLeaseDoesNotBlockRequestsAfterStepEnds(t *testing.T) {
	t.Parallel()
	outerCtx, outer := httpretryguard.WithGuard(t.Context(), &lease{errors.New("expired")}, false)
	innerCtx, _ := httpretryguard.WithGuard(context.WithoutCancel(outerCtx), &lease{}, false)
	if send(outerCtx, "bank.test") || send(innerCtx, "bank.test") {
		t.Error("a running step sent a request after its lease expired")
	}
	outer.End()
	if !send(outerCtx, "bank.test") || !send(innerCtx, "bank.test") {
		t.Error("a request was blocked after the step had ended")
	}
}

// net/http sends no Referer when it follows a redirect from https to http.
func TestBodilessPlaintextRequestAfterTLSCountsAsRedirectOnlyForTheSameHostname(t *testing.T) {
	t.Parallel()
	type request struct {
		host          string
		secure, posts bool
	}
	payment, page := request{"bank.test", true, true}, request{"BANK.test:8080", false, false}
	for name, c := range map[string]struct {
		requests []request
		want     bool
	}{
		"a page on http":              {[]request{payment, page}, true},
		"a read after that page":      {[]request{payment, page, {"bank.test", true, false}}, true},
		"a 307 that resends the body": {[]request{payment, {"bank.test", false, true}}, false},
		"a read on https":             {[]request{payment, {"bank.test", true, false}}, false},
		"no TLS at all":               {[]request{{"bank.test", false, true}, page}, false},
		"a ping to another host":      {[]request{payment, {"monitor.test", false, false}}, false},
		"a request for credentials":   {[]request{payment, {"169.254.169.254", false, false}}, false},
	} {
		ctx, guard := httpretryguard.WithGuard(t.Context(), &lease{}, false)
		trace := httptrace.ContextClientTrace(ctx)
		for _, r := range c.requests {
			info := httptrace.GotConnInfo{Conn: &conn{}}
			if r.secure {
				info.Conn = tls.Client(info.Conn, nil)
			}
			trace.GotConn(info)
			writeHeader(ctx, r.host)
			if r.posts {
				trace.WroteHeaderField("Content-Length", []string{"2"})
			}
		}
		if got := guard.End().Redirected(); got != c.want {
			t.Errorf("%s: got Redirected() = %t, want %t", name, got, c.want)
		}
	}
}

// A client that logs its requests writes each header twice, first to a dump.
func TestDumpedPlaintextRequestToAnotherHostIsNotARedirect(t *testing.T) {
	t.Parallel()
	ctx, guard := httpretryguard.WithGuard(t.Context(), &lease{}, false)
	httptrace.ContextClientTrace(ctx).GotConn(httptrace.GotConnInfo{Conn: tls.Client(&conn{}, nil)})
	writeHeader(ctx, "bank.test")
	ping, _ := http.NewRequestWithContext(ctx, http.MethodGet, "http://monitor.test", http.NoBody)
	if _, err := httputil.DumpRequestOut(ping, false); err != nil {
		t.Fatal(err)
	}
	send(ctx, "monitor.test")
	if guard.End().Redirected() {
		t.Error("got Redirected() = true, want false")
	}
}
