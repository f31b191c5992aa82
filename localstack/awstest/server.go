package awstest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"maps"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/claimonce/claimonce/localstack/awstest/internal/ddbd"
	"github.com/claimonce/claimonce/localstack/awstest/internal/sqsd"
	"github.com/claimonce/claimonce/localstack/awstest/internal/wire"
)

// Server emulates SQS and DynamoDB for account 000000000000 in us-east-1.
// It is an [http.Handler] and safe for concurrent use.
//
// A Server starts no goroutines and does not need to be closed. It reads the clock on each call, so it works in fake
// time. Calls are logged before faults are applied, so [Server.Calls] includes those that were rejected or dropped.
type Server struct {
	sqs        *sqsd.Server
	dynamo     *ddbd.Server
	faults     faultInjector
	calls      callLog
	requestSeq atomic.Int64
}

// New returns a server with no queues or tables.
func New() *Server {
	const region, account = "us-east-1", "000000000000"
	return &Server{sqs: sqsd.New(region, account), dynamo: ddbd.NewInRegionAndAccount(region, account)}
}

// maxRequestBytes limits how much of a request is read. Neither service accepts more than 16 MB.
const maxRequestBytes = 17 << 20

// Values of [Call.Service].
const (
	serviceSQS    = "sqs"
	serviceDynamo = "dynamodb"
)

// parseTargetHeader reads the service and the operation from the X-Amz-Target header.
func (s *Server) parseTargetHeader(r *http.Request) (svc wire.Service, service, operation string) {
	prefix, operation, _ := strings.Cut(r.Header.Get("X-Amz-Target"), ".")
	switch prefix {
	case "AmazonSQS":
		return s.sqs.WithHost(r.Host), serviceSQS, operation
	case "DynamoDB_20120810":
		return s.dynamo, serviceDynamo, operation
	}
	return nil, "", operation
}

// ServeHTTP implements [http.Handler]. To drop a response, it panics with [http.ErrAbortHandler]. Both net/http and
// [Server.Client] turn that into a broken connection.
func (s *Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet || r.Method == http.MethodHead {
		s.serveHealth(w, r.URL.Path)
		return
	}
	svc, service, op := s.parseTargetHeader(r)
	if svc == nil {
		s.writeResponse(w, "", nil, &wire.Error{
			Status: http.StatusBadRequest, Code: "com.amazon.coral.service#UnknownOperationException",
			Message: "unrecognized X-Amz-Target header; awstest supports only the SQS and DynamoDB JSON protocols",
		})
		return
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxRequestBytes))
	if err != nil {
		s.writeResponse(w, service, nil, &wire.Error{
			Status:  http.StatusRequestEntityTooLarge,
			Code:    "RequestEntityTooLarge",
			Message: "the request cannot be read: " + err.Error(),
		})
		return
	}
	call := Call{Service: service, Operation: op, Body: body, Time: time.Now()}
	s.calls.add(call)
	out, apiErr := s.faults.intercept(r.Context(), svc, call)
	s.writeResponse(w, service, out, apiErr)
}

// writeResponse writes a result or an error in AWS's JSON protocol.
func (s *Server) writeResponse(w http.ResponseWriter, service string, out any, apiErr *wire.Error) {
	status := http.StatusOK
	if apiErr != nil {
		status = apiErr.Status
		fields := map[string]any{"__type": apiErr.Code, "message": apiErr.Message}
		maps.Copy(fields, apiErr.Fields)
		out = fields
		if code, ok := sqsd.QueryErrorHeader(apiErr.Code); ok && service == serviceSQS {
			w.Header().Set("X-Amzn-Query-Error", code)
		}
	}
	body := []byte("{}")
	if out != nil {
		var err error
		body, err = json.Marshal(out)
		if err != nil {
			status = http.StatusInternalServerError
			body = []byte(`{"__type":"InternalFailure","message":"the response cannot be encoded"}`)
		}
	}
	h := w.Header()
	h.Set("Content-Type", "application/x-amz-json-1.0")
	h.Set("X-Amzn-Requestid", "awstest-"+strconv.FormatInt(s.requestSeq.Add(1), 10))
	h.Set("X-Amz-Crc32", strconv.FormatUint(uint64(crc32.ChecksumIEEE(body)), 10))
	h.Set("Content-Length", strconv.Itoa(len(body)))
	setDateHeader(h)
	w.WriteHeader(status)
	_, _ = w.Write(body)
}

// setDateHeader sets the Date header, which clients use to measure clock skew. net/http normally adds it, but the
// in-memory client bypasses the HTTP server.
func setDateHeader(h http.Header) {
	h.Set("Date", time.Now().UTC().Format(http.TimeFormat))
}

// serveHealth imitates LocalStack's health endpoint, so that scripts that wait for LocalStack work unchanged.
func (s *Server) serveHealth(w http.ResponseWriter, path string) {
	h := w.Header()
	h.Set("Content-Type", "application/json")
	setDateHeader(h)
	if strings.TrimSuffix(path, "/") != "/_localstack/health" {
		w.WriteHeader(http.StatusNotFound)
		_, _ = io.WriteString(w, `{"message":"awstest serves only SQS and DynamoDB POSTs and GET /_localstack/health"}`)
		return
	}
	_, _ = io.WriteString(w, `{"services":{"sqs":"running","dynamodb":"running"},"edition":"awstest"}`)
}

// A Listener serves a [Server] on a socket.
type Listener struct {
	server *http.Server
	url    string
	done   chan struct{}
}

// Listen serves s on a TCP address so that other processes can reach it. Use 127.0.0.1:0 to pick a free port. An
// address without a host, such as :4566, binds to loopback only, because there is no access control. A server can have
// several listeners.
func (s *Server) Listen(addr string) (*Listener, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, fmt.Errorf("awstest: listen: %w; specify a host and port, for example 127.0.0.1:0", err)
	}
	host = cmp.Or(host, "127.0.0.1")
	l, err := (&net.ListenConfig{}).Listen(context.Background(), "tcp", net.JoinHostPort(host, port))
	if err != nil {
		return nil, fmt.Errorf("awstest: listen: %w", err)
	}
	out := &Listener{
		server: &http.Server{Handler: s, ReadHeaderTimeout: 10 * time.Second},
		url:    "http://" + l.Addr().String(), done: make(chan struct{}),
	}
	go func() {
		defer close(out.done)
		_ = out.server.Serve(l) // returns when Close is called
	}()
	return out, nil
}

// URL returns the endpoint for clients. Pass it to another process as AWS_ENDPOINT_URL.
func (l *Listener) URL() string { return l.url }

// Close closes the listener and all its connections. The server keeps its data. Close may be called more than once.
func (l *Listener) Close() error {
	err := l.server.Close()
	<-l.done
	return err
}

// Client returns an HTTP client for the SDK's config. It serves each request in the caller's goroutine, without a
// socket, so it works in a testing/synctest bubble. Canceling a request's context aborts the call, as a broken
// connection would.
func (s *Server) Client() *http.Client { return &http.Client{Transport: memoryTransport{s}} }

type memoryTransport struct{ handler http.Handler }

// RoundTrip implements [http.RoundTripper].
func (t memoryTransport) RoundTrip(r *http.Request) (resp *http.Response, err error) {
	body := io.NopCloser(bytes.NewReader(nil))
	if r.Body != nil {
		data, err := io.ReadAll(r.Body)
		if err := errors.Join(err, r.Body.Close()); err != nil {
			return nil, err
		}
		body = io.NopCloser(bytes.NewReader(data))
	}
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	in := r.Clone(r.Context())
	in.Body = body
	in.Host = cmp.Or(in.Host, in.URL.Host)
	in.RequestURI = in.URL.RequestURI()
	rec := &responseRecorder{header: http.Header{}, status: http.StatusOK}
	defer func() {
		if v := recover(); v != nil {
			if v != http.ErrAbortHandler { //nolint:errorlint // net/http also compares it directly.
				panic(v)
			}
			resp = nil
			err = cmp.Or(r.Context().Err(), droppedConnError())
		}
	}()
	t.handler.ServeHTTP(rec, in)
	if err := r.Context().Err(); err != nil {
		return nil, err // The caller has given up, so it never gets the response.
	}
	return &http.Response{
		Status: fmt.Sprintf("%d %s", rec.status, http.StatusText(rec.status)), StatusCode: rec.status,
		Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1, Header: rec.header,
		Body: io.NopCloser(&rec.body), ContentLength: int64(rec.body.Len()), Request: r,
	}, nil
}

// droppedConnError returns the error that a client sees when its connection is dropped.
func droppedConnError() error {
	return &net.OpError{Op: "read", Net: "tcp", Err: syscall.ECONNRESET}
}

type responseRecorder struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (r *responseRecorder) Header() http.Header { return r.header }

func (r *responseRecorder) WriteHeader(status int) { r.status = status }

func (r *responseRecorder) Write(p []byte) (int, error) { return r.body.Write(p) }
