package awstest_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/localstack/awstest"
)

func listen(t *testing.T, server *awstest.Server) *awstest.Listener {
	t.Helper()
	l, err := server.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := l.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	return l
}

// newSocketHarness returns a harness whose clients connect over a TCP socket.
func newSocketHarness(t *testing.T) *harness {
	t.Helper()
	server := awstest.New()
	cfg := configOf(server)
	cfg.BaseEndpoint = aws.String(listen(t, server).URL())
	transport := &http.Transport{}
	t.Cleanup(transport.CloseIdleConnections)
	cfg.HTTPClient = &http.Client{Transport: transport}
	return harnessOf(t, server, cfg)
}

func TestSocketAndMemoryClientsShareState(t *testing.T) {
	t.Parallel()
	h := newSocketHarness(t)
	q := h.queue("q")
	if !strings.HasPrefix(q, "http://127.0.0.1:") {
		t.Errorf("got queue URL %s, want the listener's host", q)
	}
	h.send(q, "over the socket")
	memory := harnessOf(t, h.server, configOf(h.server))
	memory.wantBodies(memory.receive(q), "over the socket") // The host in a queue URL is ignored.
}

func TestListenRejectsABadAddress(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	taken := listen(t, server)
	for _, addr := range []string{"nonsense", "127.0.0.1:x", strings.TrimPrefix(taken.URL(), "http://")} {
		if l, err := server.Listen(addr); err == nil || !strings.HasPrefix(err.Error(), "awstest: listen: ") {
			t.Errorf("address %s: got %v, %v, want an error", addr, l, err)
		}
	}
}

func TestListenDefaultsToLoopback(t *testing.T) {
	t.Parallel()
	l, err := awstest.New().Listen(":0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()
	if !strings.HasPrefix(l.URL(), "http://127.0.0.1:") {
		t.Errorf("got %s, want the loopback interface", l.URL())
	}
}

func TestListenerCloseAbortsCallsAndPreservesData(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	memory := harnessOf(t, server, configOf(server))
	q := memory.queue("q")
	memory.send(q, "m")
	l, err := server.Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	started := make(chan struct{})
	server.Inject(awstest.Fault{Operation: "GetQueueUrl", Before: func(ctx context.Context, _ awstest.Call) {
		close(started)
		<-ctx.Done()
	}})
	cfg := memory.cfg
	cfg.BaseEndpoint, cfg.HTTPClient = aws.String(l.URL()), &http.Client{Transport: &http.Transport{}}
	socket := harnessOf(t, server, cfg)
	socket.withoutRetries()
	failed := make(chan error, 1)
	go func() {
		_, err := socket.sqs.GetQueueUrl(t.Context(), &sqs.GetQueueUrlInput{QueueName: aws.String("q")})
		failed <- err
	}()
	<-started
	for range 2 {
		if err := l.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	}
	if err := <-failed; err == nil {
		t.Error("a call outlived its listener")
	}
	if _, err := socket.trySend(q, "m"); err == nil {
		t.Error("a call was served after Close")
	}
	memory.wantBodies(memory.receive(q), "m")
}

func TestDisconnectedClientDoesNotConsumeMessage(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	q := h.queue("q")
	ended := make(chan struct{})
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		defer close(ended)
		h.server.ServeHTTP(w, req)
	}))
	defer srv.Close()
	cfg := h.cfg
	cfg.BaseEndpoint, cfg.HTTPClient = aws.String(srv.URL), srv.Client()
	gone := harnessOf(t, h.server, cfg)
	gone.withoutRetries()
	ctx, cancel := context.WithCancel(t.Context())
	remove := h.server.Inject(awstest.Fault{Before: func(context.Context, awstest.Call) { cancel() }})
	if _, err := gone.tryReceive(ctx, q, longPoll(20)); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want the context's error", err)
	}
	<-ended // The server notices the disconnect long before the 20-second poll would time out.
	remove()
	h.send(q, "m")
	if m := h.one(q); receiveCount(m) != 1 {
		t.Errorf("got receive count %d, want 1", receiveCount(m))
	}
}

func TestHealthEndpointReportsBothServices(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	get := func(method, path string) (int, string) {
		req, err := http.NewRequestWithContext(t.Context(), method, "http://aws.invalid"+path, nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := server.Client().Do(req)
		if err != nil {
			t.Fatal(err)
		}
		return resp.StatusCode, read(t, resp)
	}
	status, body := get(http.MethodGet, "/_localstack/health")
	if status != 200 || !strings.Contains(body, `"sqs":"running"`) || !strings.Contains(body, `"dynamodb":"running"`) {
		t.Errorf("got %d %s, want 200 and both services running", status, body)
	}
	if n := server.CallCount(""); n != 0 {
		t.Errorf("got %d calls, want none because a health check is not an API call", n)
	}
}

func post(t *testing.T, client *http.Client, url, target string, body io.Reader) (int, string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, body)
	if err != nil {
		t.Fatal(err)
	}
	if target != "" {
		req.Header.Set("X-Amz-Target", target)
	}
	resp, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, read(t, resp)
}

// read reads and closes the response body.
func read(t *testing.T, resp *http.Response) string {
	t.Helper()
	data, err := io.ReadAll(resp.Body)
	if err := errors.Join(err, resp.Body.Close()); err != nil {
		t.Fatal(err)
	}
	return string(data)
}

func TestUnknownAndMalformedRequestsAreRejected(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	for name, c := range map[string]struct{ target, body, want string }{
		"no target":           {"", "{}", "UnknownOperationException"},
		"unknown service":     {"Kinesis_20131202.PutRecord", "{}", "UnknownOperationException"},
		"unknown SQS op":      {"AmazonSQS.Nope", "{}", "UnknownOperationException"},
		"unknown DynamoDB op": {"DynamoDB_20120810.Nope", "{}", "UnknownOperationException"},
		"invalid JSON":        {"AmazonSQS.SendMessage", "<xml>", "SerializationException"},
		"wrong type":          {"AmazonSQS.SendMessage", `{"MessageBody":1}`, "SerializationException"},
		"empty body":          {"AmazonSQS.SendMessage", "", "SerializationException"},
	} {
		status, body := post(t, server.Client(), "http://aws.invalid", c.target, strings.NewReader(c.body))
		if status != http.StatusBadRequest || !strings.Contains(body, c.want) {
			t.Errorf("%s: got %d %s, want 400 and %s", name, status, body, c.want)
		}
	}
}

func TestOversizedBodyIsRejected(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	huge := bytes.Repeat([]byte(" "), 17<<20+1)
	for name, do := range map[string]func() (int, string){
		"memory": func() (int, string) {
			return post(t, server.Client(), "http://aws.invalid", "AmazonSQS.SendMessage", bytes.NewReader(huge))
		},
		"handler": func() (int, string) {
			return post(t, server.Client(), "http://aws.invalid",
				"AmazonSQS.SendMessage", io.LimitReader(endlessReader{}, 1<<25))
		},
	} {
		status, body := do()
		if status != http.StatusRequestEntityTooLarge || !strings.Contains(body, "RequestEntityTooLarge") {
			t.Errorf("%s: got %d %s, want 413", name, status, body)
		}
	}
	if n := len(server.Calls()); n != 0 {
		t.Errorf("%d unreadable requests were recorded as calls, want 0", n)
	}
}

// endlessReader is an infinite stream of spaces, used for a request body of unknown length.
type endlessReader struct{}

func (endlessReader) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = ' '
	}
	return len(p), nil
}
