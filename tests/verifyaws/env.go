package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/smithy-go"

	"github.com/claimonce/claimonce/internal/std/backoff"
)

// awsEnv holds a run's clients and the names of everything it created. It is safe for concurrent use.
//
// Every resource name begins with prefix, and cleanup never touches any other. This process records each name before it
// creates the resource, so that cleanup finds it even if the response was lost.
type awsEnv struct {
	sqs    *sqs.Client
	dynamo *dynamodb.Client
	prefix string // resource name prefix, unique to this run
	aws    bool   // true for real AWS, false for an emulator
	table  scratchTable
	serial atomic.Int64
	// hasUntracked means that a child process may have created resources, which cleanup can find only by listing them.
	// It is accessed only while no check is running.
	hasUntracked bool

	mu     sync.Mutex
	queues []string
	tables []string
}

// newAWSEnv returns an environment with a randomized name prefix, so that runs in the same account do not collide.
func newAWSEnv(s *sqs.Client, d *dynamodb.Client, prefix string, onAWS bool) *awsEnv {
	w := &awsEnv{sqs: s, dynamo: d, prefix: prefix + strings.ToLower(rand.Text()[:10]) + "-", aws: onAWS}
	w.table = scratchTable{name: w.prefix + "records", ready: make(chan struct{})}
	return w
}

// This tag tells the account's owner where a resource came from. Most resources of the library checks don't have it.
const (
	tagName  = "created-by"
	tagValue = "claimonce-verifyaws"
)

// uniqueName returns a name that is unique within the run.
func (e *awsEnv) uniqueName() string { return fmt.Sprintf("%s%d", e.prefix, e.serial.Add(1)) }

func (e *awsEnv) trackQueue(name string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.queues = append(e.queues, name)
}

func (e *awsEnv) trackTable(name string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.tables = append(e.tables, name)
}

// createdResources returns the names of all queues and tables that may exist.
func (e *awsEnv) createdResources() (queues, tables []string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	return append([]string(nil), e.queues...), append([]string(nil), e.tables...)
}

// sleepContext sleeps for d. It returns an error if ctx is done first.
func sleepContext(ctx context.Context, d time.Duration) error {
	if !backoff.Sleep(ctx, d) {
		return context.Cause(ctx)
	}
	return nil
}

// eventually retries an eventually consistent check until it passes or limit has elapsed.
func eventually(ctx context.Context, limit time.Duration, look func() error) error {
	end := time.Now().Add(limit)
	for {
		err := look()
		if err == nil || time.Now().After(end) {
			return err
		}
		if err := sleepContext(ctx, 500*time.Millisecond); err != nil {
			return err
		}
	}
}

// errorCode returns the AWS error code of err without any protocol-specific prefix, or "" if err has no code.
func errorCode(err error) string {
	api, ok := errors.AsType[smithy.APIError](err)
	if !ok {
		return ""
	}
	return strings.TrimPrefix(strings.TrimPrefix(api.ErrorCode(), "com.amazonaws.sqs#"), "AWS.SimpleQueueService.")
}

// wantErrorCode checks that a call failed with one of the codes.
func wantErrorCode(what string, err error, codes ...string) error {
	if err == nil {
		return factDisprovedf("%s was accepted, want error %s", what, strings.Join(codes, " or "))
	}
	got := errorCode(err)
	switch {
	case slices.Contains(codes, got):
		return nil
	case got == "":
		return err
	}
	return factDisprovedf("%s was rejected with %s, want %s", what, got, strings.Join(codes, " or "))
}

// responseDropper drops the first response, simulating a connection that fails after the server handles the request.
type responseDropper struct {
	base aws.HTTPClient
	once sync.Once
}

// Do implements [aws.HTTPClient].
func (d *responseDropper) Do(r *http.Request) (*http.Response, error) {
	resp, err := d.base.Do(r)
	d.once.Do(func() {
		if err == nil {
			_, _ = io.Copy(io.Discard, resp.Body) // Drain the body, or the SDK warns about a bad checksum.
			_ = resp.Body.Close()                 // The response is being discarded.
			resp, err = nil, &lostResponseError{}
		}
	})
	return resp, err
}

// lostResponseError is an error that the SDK retries.
type lostResponseError struct{}

// Error implements error.
func (*lostResponseError) Error() string {
	return "connection reset by peer: the response was dropped on purpose"
}

// Timeout returns true so that the SDK treats the error as a timeout.
func (*lostResponseError) Timeout() bool { return true }

// Temporary returns true because the SDK's retryer checks this method too.
func (*lostResponseError) Temporary() bool { return true }

// headerRecorder is an HTTP client that records response headers.
type headerRecorder struct {
	base            aws.HTTPClient
	mu              sync.Mutex
	responseHeaders []http.Header
}

// Do implements [aws.HTTPClient].
func (h *headerRecorder) Do(r *http.Request) (*http.Response, error) {
	resp, err := h.base.Do(r)
	if err == nil {
		h.mu.Lock()
		defer h.mu.Unlock()
		h.responseHeaders = append(h.responseHeaders, resp.Header.Clone())
	}
	return resp, err
}

func (h *headerRecorder) headers() []http.Header {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.responseHeaders
}

// dynamoWithHTTPClient returns a copy of the DynamoDB client with wrap applied to its HTTP client.
func (e *awsEnv) dynamoWithHTTPClient(wrap func(base aws.HTTPClient) aws.HTTPClient) *dynamodb.Client {
	return dynamodb.New(e.dynamo.Options(), func(o *dynamodb.Options) { o.HTTPClient = wrap(o.HTTPClient) })
}
