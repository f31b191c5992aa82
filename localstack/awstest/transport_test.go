package awstest_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/localstack/awstest"
)

// body is a request body that counts calls to Close.
type body struct {
	io.Reader

	closed int
}

func (b *body) Close() error {
	b.closed++
	return nil
}

//nolint:revive // test helpers take t before ctx
func createQueue(t *testing.T, ctx context.Context, b io.ReadCloser) *http.Request {
	t.Helper()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://aws.invalid/", b)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("X-Amz-Target", "AmazonSQS.CreateQueue")
	return req
}

func TestMemoryTransportReadsAndClosesTheBody(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	b := &body{Reader: strings.NewReader(`{"QueueName":"q"}`)}
	req := createQueue(t, t.Context(), b)
	before := req.Header.Clone()
	resp, err := server.Client().Transport.RoundTrip(req)
	if err != nil {
		t.Fatal(err)
	}
	data := read(t, resp)
	if resp.StatusCode != http.StatusOK || resp.ContentLength != int64(len(data)) ||
		!strings.Contains(data, "QueueUrl") || resp.Request != req {
		t.Errorf("got %v with body %s, want a successful response with a matching ContentLength", resp, data)
	}
	if b.closed != 1 || len(req.Header) != len(before) {
		t.Errorf("body closed %d times, header %v, want once and %v", b.closed, req.Header, before)
	}
	if resp.Header.Get("Date") == "" || resp.Header.Get("X-Amzn-Requestid") == "" {
		t.Errorf("got header %v, want a date and a request id", resp.Header)
	}
}

func TestMemoryTransportReturnsBodyReadError(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	want := errors.New("disk on fire")
	b := &body{Reader: iotest.ErrReader(want)}
	resp, err := server.Client().Transport.RoundTrip(createQueue(t, t.Context(), b))
	if !errors.Is(err, want) || resp != nil || b.closed != 1 {
		t.Errorf("got %v, %v, body closed %d times, want the read error and one close", resp, err, b.closed)
	}
}

func TestMemoryTransportRejectsCanceledContext(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	b := &body{Reader: strings.NewReader(`{"QueueName":"q"}`)}
	resp, err := server.Client().Transport.RoundTrip(createQueue(t, ctx, b))
	if !errors.Is(err, context.Canceled) || resp != nil || b.closed != 1 {
		t.Errorf("got %v, %v, body closed %d times, want the context's error and one close", resp, err, b.closed)
	}
	if server.CallCount("") != 0 || server.Messages("q") != nil {
		t.Error("the call reached the server")
	}
}

// If the context is canceled while a call is being applied, the call takes effect but the client gets no response.
func TestMemoryTransportDropsResponseIfCanceledDuringCall(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	server.Inject(awstest.Fault{After: func(context.Context, awstest.Call) { cancel() }})
	resp, err := server.Client().Transport.RoundTrip(createQueue(t,
		ctx, &body{Reader: strings.NewReader(`{"QueueName":"q"}`)}))
	if !errors.Is(err, context.Canceled) || resp != nil {
		t.Errorf("got %v, %v, want the context's error", resp, err)
	}
	if server.Messages("q") == nil {
		t.Error("the call was not applied")
	}
}

// Once a response has been returned, canceling the context does not prevent reading its body.
func TestMemoryTransportResponseIsReadableAfterCancel(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	ctx, cancel := context.WithCancel(t.Context())
	resp, err := server.Client().Transport.RoundTrip(createQueue(t,
		ctx, &body{Reader: strings.NewReader(`{"QueueName":"q"}`)}))
	if err != nil {
		t.Fatal(err)
	}
	cancel()
	if data := read(t, resp); !strings.Contains(data, "QueueUrl") {
		t.Errorf("got %q, want the response", data)
	}
}

func TestMemoryTransportHonorsClientTimeout(t *testing.T) {
	bubble(t, func(h *harness) {
		client := h.server.Client()
		client.Timeout = 3 * time.Second
		q := h.queue("q")
		req := createQueue(h.T, h.Context(),
			io.NopCloser(strings.NewReader(`{"QueueUrl":"`+q+`","WaitTimeSeconds":20}`)))
		req.Header.Set("X-Amz-Target", "AmazonSQS.ReceiveMessage")
		start := time.Now()
		_, err := client.Do(req)
		var timeout interface{ Timeout() bool }
		if took := time.Since(start); !errors.As(err, &timeout) || !timeout.Timeout() || took != 3*time.Second {
			h.Errorf("got %v after %v, want a timeout after 3s", err, took)
		}
	})
}

// A panic in a hook is a bug in the test, so the transport must not swallow it.
func TestMemoryTransportPropagatesPanics(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	server.Inject(awstest.Fault{Before: func(context.Context, awstest.Call) { panic("mistake") }})
	defer func() {
		if v := recover(); v != "mistake" {
			t.Errorf("got panic %v, want the hook's", v)
		}
	}()
	resp, err := server.Client().Transport.RoundTrip(createQueue(t,
		t.Context(), &body{Reader: strings.NewReader(`{}`)}))
	t.Errorf("got %v, %v, want a panic", resp, err)
}

// The server runs only on its callers' goroutines. If it leaked one of its own, the synctest bubble could not exit.
func TestServerDoesNotLeakGoroutines(t *testing.T) {
	bubble(t, func(h *harness) {
		q := h.queue("q")
		h.send(q, "m", delayed(5))
		ctx, cancel := context.WithCancel(h.Context())
		h.server.Inject(awstest.Delay("GetQueueUrl", time.Hour, 0))
		go func() { _, _ = h.tryReceive(ctx, q, longPoll(20)) }()
		go func() { _, _ = h.sqs.GetQueueUrl(ctx, &sqs.GetQueueUrlInput{QueueName: aws.String("q")}) }()
		synctest.Wait()
		cancel()
		h.wantCounts(q, "0/0/1")
	})
}

// SQS clients read the error code from the X-Amzn-Query-Error header. DynamoDB does not use that header.
func TestQueryErrorHeaderIsSetOnlyForSQS(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	server.Inject(awstest.FailBefore("", 400, "ResourceNotFoundException"))
	for target, want := range map[string]string{
		"AmazonSQS.ListQueues": "ResourceNotFoundException;Sender", "DynamoDB_20120810.ListTables": "",
	} {
		req := createQueue(t, t.Context(), io.NopCloser(strings.NewReader("{}")))
		req.Header.Set("X-Amz-Target", target)
		resp, err := server.Client().Do(req)
		if err != nil {
			t.Fatal(err)
		}
		if body, got := read(t, resp), resp.Header.Get("X-Amzn-Query-Error"); got != want {
			t.Errorf("%s: got header %q with body %s, want %q", target, got, body, want)
		}
	}
}
