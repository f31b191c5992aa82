//go:build integration

package lambda_test

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"

	"github.com/claimonce/claimonce/internal/aws/sqsconfig"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/fakebank"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// timeout is the function timeout in seconds. It is also used as the visibility timeout, the minimum that AWS allows.
const timeout = 15

type object = map[string]any

// A harness provides a fake bank, plus a queue, a dead-letter queue and a table on ministack.
type harness struct {
	*testing.T

	endpoint, name    string
	url, arn, deadURL string
	fifo              bool
	log               string // path of the file that captures the function's output
	queues            *sqs.Client
	records           *dynamo.Store
	bank              *bank
}

func newHarness(t *testing.T, fifo bool) *harness {
	t.Helper()
	h := &harness{
		T: t, endpoint: requireEnv(t, "CLAIMONCE_LAMBDA_ENDPOINT"), name: "refunds-" + rand.Text(), fifo: fifo,
		log: filepath.Join(t.TempDir(), "log"), bank: newBank(t),
	}
	cfg := aws.Config{
		Region: "us-east-1", BaseEndpoint: &h.endpoint,
		Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
	}
	tables := dynamodb.NewFromConfig(cfg)
	must(dynamo.Setup(t.Context(), tables, h.name))
	h.queues, h.records = sqs.NewFromConfig(cfg), must(dynamo.New(tables, h.name, dynamo.Config{}))
	h.deadURL, h.arn = h.createQueue(h.name+"-dlq", map[string]string{})
	h.url, h.arn = h.createQueue(h.name, map[string]string{
		"VisibilityTimeout": strconv.Itoa(timeout),
		"RedrivePolicy":     `{"maxReceiveCount":100,"deadLetterTargetArn":"` + h.arn + `"}`,
	})
	t.Cleanup(func() {
		if text, _ := os.ReadFile(h.log); t.Failed() || testing.Verbose() {
			t.Logf("the function's output:\n%s", text)
		}
	})
	return h
}

func requireEnv(t *testing.T, variable string) string {
	t.Helper()
	if os.Getenv(variable) == "" {
		t.Fatalf("%s is not set: run bash .ci/run faults/lambda", variable)
	}
	return os.Getenv(variable)
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func (h *harness) createQueue(name string, attributes map[string]string) (url, arn string) {
	if h.fifo {
		name, attributes["FifoQueue"] = name+".fifo", "true"
	}
	in := &sqs.CreateQueueInput{QueueName: &name, Attributes: attributes}
	url = *must(h.queues.CreateQueue(h.Context(), in)).QueueUrl
	return url, must(sqsconfig.GetAttributes(h.Context(), h.queues, url))["QueueArn"]
}

// bootstrap returns the function's bootstrap script. The script execs the example, so $$ is the example's PID.
func (h *harness) bootstrap() string {
	return fmt.Sprintf(`#!/bin/sh
export DEMO=1 BANK_URL=%s/$$ QUEUE_URL=%s CLAIMONCE_TABLE=%s AWS_ENDPOINT_URL=%s
exec %q >>%q 2>&1
`, h.bank.url, h.url, h.name, h.endpoint, requireEnv(h.T, "CLAIMONCE_LAMBDA_EXAMPLE"), h.log)
}

// send sends the orders in a single call so that they arrive in one batch. Each order's name is its idempotency key.
func (h *harness) send(orders ...string) {
	in := &sqs.SendMessageBatchInput{QueueUrl: &h.url}
	for i, order := range orders {
		m := types.SendMessageBatchRequestEntry{
			Id: new(strconv.Itoa(i)), MessageBody: new(fmt.Sprintf(`{"order":%q,"cents":4200}`, order)),
			MessageAttributes: map[string]types.MessageAttributeValue{
				queue.DefaultKeyAttribute: {DataType: new("String"), StringValue: &order},
			},
		}
		if h.fifo {
			m.MessageGroupId, m.MessageDeduplicationId = new("all"), new(rand.Text())
		}
		in.Entries = append(in.Entries, m)
	}
	must(h.queues.SendMessageBatch(h.Context(), in))
}

func (h *harness) receive(url string) []types.Message {
	return must(h.queues.ReceiveMessage(h.Context(), &sqs.ReceiveMessageInput{
		QueueUrl: &url, MaxNumberOfMessages: 10, MessageAttributeNames: []string{"All"},
		MessageSystemAttributeNames: []types.MessageSystemAttributeName{"All"},
	})).Messages
}

func (h *harness) isEmpty() bool {
	a := must(sqsconfig.GetAttributes(h.Context(), h.queues, h.url))
	return a.Int("ApproximateNumberOfMessages")+a.Int("ApproximateNumberOfMessagesNotVisible") == 0
}

// deadLetters returns the distinct idempotency keys in the dead-letter queue, sorted.
func (h *harness) deadLetters() (keys []string) {
	for _, m := range h.receive(h.deadURL) {
		keys = append(keys, aws.ToString(m.MessageAttributes[queue.DefaultKeyAttribute].StringValue))
	}
	slices.Sort(keys)
	return slices.Compact(keys)
}

func (h *harness) state(order string) store.State {
	return must(h.records.Load(h.Context(), store.Key{Operation: "refund", ID: order})).State
}

func (h *harness) waitFor(what string, done func() bool) {
	began := time.Now()
	for !done() {
		if time.Since(began) > 3*time.Minute {
			h.Fatalf("timed out waiting for %s; payments so far: %q", what, h.bank.paid())
		}
		backoff.Sleep(h.Context(), 500*time.Millisecond)
	}
	h.Logf("waited %v for %s", time.Since(began).Round(time.Second), what)
}

// The bank injects a fault into the first request for each of these orders.
const (
	unavailableOnce    = "unavailable-once"
	killedAfterPaying  = "killed-after-paying"
	killedBeforePaying = "killed-before-paying"
	noResponse         = "no-response"         // The bank pays but never responds, so the handler times out.
	frozenAfterPaying  = "frozen-after-paying" // The process gets SIGSTOP, so the function times out.
)

// A bank is a provider that ignores idempotency keys. Each request path starts with the caller's PID so that the bank
// can kill or freeze the caller.
type bank struct {
	t        *testing.T
	url      string
	provider *fakebank.Provider
	seen     sync.Map // orders that have been requested at least once
	injected sync.Map // faults that have been injected
}

func newBank(t *testing.T) *bank {
	t.Helper()
	b := &bank{t: t, provider: must(fakebank.Open(fakebank.Config{KeyBehavior: fakebank.IgnoresKeys}))}
	server := httptest.NewServer(b)
	t.Cleanup(func() { server.CloseClientConnections(); server.Close() })
	b.url = server.URL
	return b
}

func (b *bank) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	pid, path, _ := strings.Cut(r.URL.Path[1:], "/")
	body, _ := io.ReadAll(r.Body) // On a read error, the provider rejects the truncated body.
	r.URL.Path, r.Body = "/"+path, io.NopCloser(bytes.NewReader(body))
	var p fakebank.Payment
	_ = json.Unmarshal(body, &p) // A lookup function's request has no body.
	fault := p.Reference
	if _, again := b.seen.LoadOrStore(p.Reference, true); again {
		fault = ""
	}
	switch fault {
	case unavailableOnce:
		w.WriteHeader(http.StatusTooManyRequests)
		b.injected.Store(fault, true)
		return
	case killedBeforePaying:
		b.signal(pid, syscall.SIGKILL)
	case killedAfterPaying:
		b.provider.ServeHTTP(httptest.NewRecorder(), r)
		b.signal(pid, syscall.SIGKILL)
	case frozenAfterPaying:
		b.provider.ServeHTTP(httptest.NewRecorder(), r)
		b.signal(pid, syscall.SIGSTOP)
	case noResponse:
		b.provider.ServeHTTP(httptest.NewRecorder(), r)
	default:
		b.provider.ServeHTTP(w, r)
		return
	}
	<-r.Context().Done() // Wait until the caller dies or times out.
	b.injected.Store(fault, true)
}

func (b *bank) signal(pid string, s syscall.Signal) {
	p := must(os.FindProcess(must(strconv.Atoi(pid))))
	b.t.Cleanup(func() { _ = p.Kill() }) // Don't leave a frozen process behind if the test fails.
	if err := p.Signal(s); err != nil {
		b.t.Errorf("signal %q: %v", s, err)
	}
}

func (b *bank) hasInjected(fault string) bool {
	_, ok := b.injected.Load(fault)
	return ok
}

func (b *bank) paid() []string { return b.provider.PaidReferences() }

// call sends a JSON request to the Lambda API. The Lambda SDK is too large a dependency for so few calls.
func call(ctx context.Context, method, url string, in any) (status int, body []byte) {
	req := must(http.NewRequestWithContext(ctx, method, url, bytes.NewReader(must(json.Marshal(in)))))
	resp := must(http.DefaultClient.Do(req)) //nolint:bodyclose // The next line closes it.
	defer func() { _ = resp.Body.Close() }()
	return resp.StatusCode, must(io.ReadAll(resp.Body))
}

// deploy creates the function and its event source mapping on ministack.
func (h *harness) deploy(reports bool) {
	var code bytes.Buffer
	archive, header := zip.NewWriter(&code), &zip.FileHeader{Name: "bootstrap"}
	header.SetMode(0o755)
	must(io.WriteString(must(archive.CreateHeader(header)), h.bootstrap()))
	must(0, archive.Close())
	api, responses := h.endpoint+"/2015-03-31/", []string{}
	if reports {
		responses = append(responses, "ReportBatchItemFailures")
	}
	create := func(what string, in object) {
		if status, body := call(h.Context(), http.MethodPost, api+what, in); status >= 300 {
			h.Fatalf("creating %s: got %d %s", what, status, body)
		}
	}
	create("functions", object{
		"FunctionName": h.name, "Runtime": "provided.al2023", "Handler": "bootstrap", "Timeout": timeout,
		"Role": "arn:aws:iam::000000000000:role/refunds", "Code": object{"ZipFile": code.Bytes()},
	})
	h.Cleanup(func() { call(context.WithoutCancel(h.Context()), http.MethodDelete, api+"functions/"+h.name, nil) })
	create("event-source-mappings",
		object{"FunctionName": h.name, "EventSourceArn": h.arn, "BatchSize": 10, "FunctionResponseTypes": responses})
}

// An emulator is AWS's runtime interface emulator. It has no event source mapping, so poll stands in for one.
type emulator struct {
	*harness

	address string
}

func (h *harness) startEmulator() emulator {
	bootstrap := filepath.Join(h.TempDir(), "bootstrap")
	must(0, os.WriteFile(bootstrap, []byte(h.bootstrap()), 0o600))
	e, runtimeAPI := emulator{h, freeAddress()}, freeAddress()
	cmd := exec.CommandContext(h.Context(), requireEnv(h.T, "CLAIMONCE_LAMBDA_RIE"),
		"--runtime-interface-emulator-address", e.address, "--runtime-api-address", runtimeAPI, "/bin/sh", bootstrap)
	cmd.Env = []string{
		"AWS_REGION=us-east-1", "AWS_ACCESS_KEY_ID=test", "AWS_SECRET_ACCESS_KEY=test",
		fmt.Sprint("AWS_LAMBDA_FUNCTION_TIMEOUT=", timeout),
	}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // This also stops the function.
	cmd.WaitDelay = 5 * time.Second
	must(0, cmd.Start())
	h.Cleanup(func() { _ = cmd.Wait() })
	for _, address := range []string{e.address, runtimeAPI} {
		h.waitFor("the emulator to listen", func() bool { return listens(address) })
		// By default the emulator listens on all interfaces, which on Linux includes 127.0.0.2.
		if listens(strings.Replace(address, "127.0.0.1", "127.0.0.2", 1)) {
			h.Fatalf("the emulator is listening on addresses other than %s", address)
		}
	}
	return e
}

func freeAddress() string {
	l := must(new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:0"))
	defer func() { _ = l.Close() }()
	return l.Addr().String()
}

func listens(address string) bool {
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(context.Background(), "tcp", address)
	return err == nil && conn.Close() == nil
}

// invoke invokes the function and reports whether it succeeded. The emulator returns status 200 even for errors and
// timeouts, so only a body of "null" indicates success.
func (e emulator) invoke(event object) bool {
	url := "http://" + e.address + "/2015-03-31/functions/function/invocations"
	status, body := call(e.Context(), http.MethodPost, url, event)
	e.Logf("invocation: %d %s", status, body)
	return status == http.StatusOK && string(body) == "null"
}

// poll delivers one batch to the function. If the invocation succeeds, it deletes the whole batch, as Lambda does.
func (e emulator) poll() {
	batch := e.receive(e.url)
	var records []object
	for _, m := range batch {
		attributes := object{}
		for name, a := range m.MessageAttributes {
			attributes[name] = object{"dataType": a.DataType, "stringValue": a.StringValue}
		}
		records = append(records, object{
			"messageId": m.MessageId, "receiptHandle": m.ReceiptHandle, "body": m.Body, "attributes": m.Attributes,
			"messageAttributes": attributes, "eventSource": "aws:sqs", "eventSourceARN": e.arn,
		})
	}
	if len(batch) == 0 || !e.invoke(object{"Records": records}) {
		return
	}
	for _, m := range batch { // A correct function has already deleted these messages.
		_, _ = e.queues.DeleteMessage(e.Context(),
			&sqs.DeleteMessageInput{QueueUrl: &e.url, ReceiptHandle: m.ReceiptHandle})
	}
}
