package simulation_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/workertest"
)

var errReset = errors.New("connection reset")

// A link is the fault-injecting HTTP transport between a process and AWS or the provider.
type link struct {
	p    *process
	base http.RoundTripper
}

// Do implements aws.HTTPClient.
func (l link) Do(r *http.Request) (*http.Response, error) { return l.RoundTrip(r) }

// RoundTrip implements [http.RoundTripper]. It forwards the request, possibly injecting a fault.
func (l link) RoundTrip(r *http.Request) (*http.Response, error) {
	body, err := read(r)
	if err != nil {
		return nil, err
	}
	if err := l.p.waitIfFrozen(); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	defer context.AfterFunc(l.p.alive, cancel)()
	res, err := l.injectFaults(ctx, r, body)
	if err := l.p.waitIfFrozen(); err != nil {
		return nil, err
	}
	return res, err
}

func read(r *http.Request) ([]byte, error) {
	if r.Body == nil {
		return nil, nil
	}
	body, err := io.ReadAll(r.Body)
	return body, errors.Join(err, r.Body.Close())
}

// These cumulative percentages determine which fault is injected into a call that was selected for one.
const (
	requestLost      = 15
	responseLost     = requestLost + 25
	unavailable      = responseLost + 15
	appliedButFailed = unavailable + 10 // the request takes effect, but the caller gets an error
	throttled        = appliedButFailed + 10
	landsLate        = throttled + 5 // the caller gives up, and the request arrives later
	slowRequest      = landsLate + 10
)

// maxLateArrival returns how long a request can stay in flight after its caller gives up. For provider calls, the limit
// keeps the total of this delay and providerDelay below providerTimeout.
func maxLateArrival(call string) time.Duration {
	if strings.Contains(call, "/") {
		return providerTimeout - providerDelay - clientTimeout
	}
	return 2 * time.Minute
}

// chanceFor returns the probability, in percent, that a fault is injected into the call.
func (s *simulation) chanceFor(call string) int {
	if s.row.badDeletes && strings.HasPrefix(call, "DeleteMessage") {
		return 100
	}
	return s.chance
}

func (l link) injectNetworkFault(ctx context.Context, r *http.Request, body []byte) (*http.Response, error) {
	call, subject := describeCall(r, body, l.p.name)
	c := l.p.dice.about(call + " " + subject)
	if !l.p.chaosActive.Load() || c.IntN(100) >= l.p.chanceFor(call) {
		return l.forward(ctx, r, body)
	}
	l.p.count(tally{troubles: 1})
	key := keyPattern.FindString(subject)
	switch n := c.IntN(100); {
	case n < requestLost:
		l.p.note(l.p.name, key, "%s never arrives", call)
		return nil, errReset
	case n < responseLost:
		l.p.note(l.p.name, key, "%s arrives, but its response is lost", call)
		_, _ = l.forward(ctx, r, body)
		return nil, errReset
	case n < unavailable:
		l.p.note(l.p.name, key, "%s finds the service unavailable", call)
		return errorResponse(r, http.StatusInternalServerError, "InternalServerError"), nil
	case n < appliedButFailed:
		l.p.note(l.p.name, key, "%s takes effect but returns an error", call)
		_, _ = l.forward(ctx, r, body)
		return errorResponse(r, http.StatusInternalServerError, "InternalServerError"), nil
	case n < throttled:
		return errorResponse(r, http.StatusBadRequest, "ThrottlingException"), nil
	case n < landsLate:
		d := c.upTo(maxLateArrival(call))
		l.p.note(l.p.name, key, "%s appears to fail, but arrives after %v", call, d)
		l.p.all.Go(func() {
			<-time.After(d)
			//nolint:bodyclose // The body is in memory and is never read.
			_, _ = l.forward(context.WithoutCancel(ctx), r, body)
		})
		return nil, errReset
	case n < slowRequest:
		if err := workertest.SleepContext(ctx, c.upTo(15*time.Second)); err != nil {
			return nil, err
		}
		return l.forward(ctx, r, body)
	}
	res, err := l.forward(ctx, r, body)
	if err := workertest.SleepContext(ctx, c.upTo(15*time.Second)); err != nil {
		return nil, err
	}
	return res, err
}

func (l link) forward(ctx context.Context, r *http.Request, body []byte) (*http.Response, error) {
	own := r.Clone(ctx)
	own.Body, own.ContentLength = io.NopCloser(bytes.NewReader(body)), int64(len(body))
	ahead := l.p.ahead.Load()
	res, err := l.base.RoundTrip(own)
	if err == nil && strings.HasPrefix(r.Header.Get("X-Amz-Target"), "DynamoDB") {
		l.p.knownSkew.Store(ahead)
	}
	return res, err
}

// keyPattern matches an operation key in a request.
var keyPattern = regexp.MustCompile(`op-[0-9]+`)

// describeCall returns the name and the subject of a call. The subject is the operation key in the body, or the caller
// if there is none.
func describeCall(r *http.Request, body []byte, caller string) (call, subject string) {
	_, call, _ = strings.Cut(r.Header.Get("X-Amz-Target"), ".")
	if call == "" {
		call = r.Method + " " + r.URL.Path
	}
	if key := keyPattern.Find(body); key != nil {
		return call, string(key)
	}
	return call, caller
}

func errorResponse(r *http.Request, status int, code string) *http.Response {
	return &http.Response{
		StatusCode: status, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header:        http.Header{"Content-Type": {"application/x-amz-json-1.0"}},
		Body:          io.NopCloser(strings.NewReader(`{"__type":"` + code + `","message":"injected fault"}`)),
		ContentLength: -1, Request: r,
	}
}

// A brokerDialer dials the Kafka broker on behalf of a process. Its connections close when the process crashes and
// stall while it is paused.
type brokerDialer struct {
	p    *process
	base func(ctx context.Context, network, host string) (net.Conn, error)
}

func (w brokerDialer) dial(ctx context.Context, network, host string) (net.Conn, error) {
	if err := w.p.waitIfFrozen(); err != nil {
		// Delay the error, because the client would otherwise redial in a tight loop until its next metadata refresh.
		// That refresh would never come, since fake time advances only when all goroutines are blocked.
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
		}
		return nil, err
	}
	conn, err := w.base(ctx, network, host)
	if err != nil {
		return nil, err
	}
	stop := context.AfterFunc(w.p.alive, func() { _ = conn.Close() })
	return &connection{conn, w.p, stop}, nil
}

type connection struct {
	net.Conn

	p      *process
	forget func() bool
}

// Read implements [net.Conn]. It occasionally drops the response and closes the connection.
func (c *connection) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err := c.p.waitIfFrozen(); err != nil {
		return 0, err
	}
	if c.p.chaosActive.Load() && c.p.dice.about("answers to "+c.p.name).IntN(1000) < c.p.chance {
		c.p.count(tally{troubles: 1})
		_ = c.Conn.Close()
		return 0, errReset
	}
	return n, err
}

func (c *connection) Write(b []byte) (int, error) {
	if err := c.p.waitIfFrozen(); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func (c *connection) Close() error {
	c.forget()
	return c.Conn.Close()
}
