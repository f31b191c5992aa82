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
	dtypes "github.com/aws/aws-sdk-go-v2/service/dynamodb/types"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/smithy-go"

	"github.com/claimonce/claimonce/internal/stdext/backoff"
)

// awsEnv holds a run's clients and the names of everything it created. It is safe for concurrent use.
//
// Every name begins with prefix, and is noted before the call that creates it. So the clean-up misses nothing, even if
// a response is lost, and touches nothing of anybody else.
type awsEnv struct {
	sqs    *sqs.Client
	dynamo *dynamodb.Client
	prefix string // of this run
	aws    bool   // the real one, not a server like it
	table  scratchTable
	serial atomic.Int64

	mu     sync.Mutex
	queues []string
	tables []string
}

// newAWSEnv picks random names, so that two runs in one account never collide.
func newAWSEnv(s *sqs.Client, d *dynamodb.Client, prefix string, onAWS bool) *awsEnv {
	w := &awsEnv{sqs: s, dynamo: d, prefix: prefix + strings.ToLower(rand.Text()[:10]) + "-", aws: onAWS}
	w.table = scratchTable{name: w.prefix + "records", ready: make(chan struct{})}
	return w
}

// tag marks what this program creates, so that a user can find leftovers after a crash.
const (
	tagName  = "created-by"
	tagValue = "claimonce-verifyaws"
)

// uniqueName returns a name that no other check of the run has.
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

// sleepContext waits. It reports an error if ctx ended first.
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

// cleanUp deletes every resource that may have been created. Its error names those that remain.
func (e *awsEnv) cleanUp(ctx context.Context) error {
	queues, tables := e.createdResources()
	return errors.Join(deleteResources("queue", queues, func(name string) error { return e.deleteQueue(ctx, name) }),
		deleteResources("table", tables, func(name string) error { return e.deleteTable(ctx, name) }))
}

// deleteResources removes the named resources. It reports all that remain but only one cause, which they usually share.
func deleteResources(what string, names []string, remove func(string) error) error {
	var left []string
	var first error
	for _, name := range names {
		if err := remove(name); err != nil {
			left = append(left, what+" "+name)
			if first == nil {
				first = err
			}
		}
	}
	if first == nil {
		return nil
	}
	return fmt.Errorf("%s may be left: %w", strings.Join(left, ", "), first)
}

func (e *awsEnv) deleteQueue(ctx context.Context, name string) error {
	found, err := e.sqs.GetQueueUrl(ctx, &sqs.GetQueueUrlInput{QueueName: &name})
	if err == nil {
		_, err = e.sqs.DeleteQueue(ctx, &sqs.DeleteQueueInput{QueueUrl: found.QueueUrl})
	}
	if errorCode(err) == "QueueDoesNotExist" || errorCode(err) == "NonExistentQueue" {
		return nil
	}
	return err
}

// deleteTable waits while the table is still being created: until then it cannot be deleted.
// https://docs.aws.amazon.com/amazondynamodb/latest/APIReference/API_DeleteTable.html
func (e *awsEnv) deleteTable(ctx context.Context, name string) error {
	return eventually(ctx, cleanupTimeout, func() error {
		_, err := e.dynamo.DeleteTable(ctx, &dynamodb.DeleteTableInput{TableName: &name})
		if _, missing := errors.AsType[*dtypes.ResourceNotFoundException](err); missing {
			return nil
		}
		return err
	})
}

// errorCode is an error's code without the prefixes of the older protocol; "" if it has none.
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
		return factDisprovedf("%s was accepted, instead of %s", what, strings.Join(codes, " or "))
	}
	got := errorCode(err)
	switch {
	case slices.Contains(codes, got):
		return nil
	case got == "":
		return err
	}
	return factDisprovedf("%s was rejected with %s, instead of %s", what, got, strings.Join(codes, " or "))
}

// responseDropper drops the first response: the call is made, and the connection is gone before the response.
type responseDropper struct {
	base aws.HTTPClient
	once sync.Once
}

// Do implements [aws.HTTPClient].
func (d *responseDropper) Do(r *http.Request) (*http.Response, error) {
	resp, err := d.base.Do(r)
	d.once.Do(func() {
		if err == nil {
			_, _ = io.Copy(io.Discard, resp.Body) // to its end, or the SDK warns of a wrong checksum
			_ = resp.Body.Close()                 // nobody reads it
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

// Timeout makes it a timeout to the SDK.
func (*lostResponseError) Timeout() bool { return true }

// Temporary is what the SDK's retryer asks for too.
func (*lostResponseError) Temporary() bool { return true }

// headerRecorder keeps the headers of responses.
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

// dynamoWithHTTPClient returns the environment's DynamoDB client with another HTTP client around its own.
func (e *awsEnv) dynamoWithHTTPClient(wrap func(base aws.HTTPClient) aws.HTTPClient) *dynamodb.Client {
	return dynamodb.New(e.dynamo.Options(), func(o *dynamodb.Options) { o.HTTPClient = wrap(o.HTTPClient) })
}
