//go:build integration

package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
)

const (
	accountKey    = "made-up"
	accountRegion = "us-east-1"

	minOneWayDelay    = 5 * time.Millisecond
	maxOneWayDelay    = 25 * time.Millisecond
	accountIndexLag   = 300 * time.Millisecond
	tableCreationTime = 6 * time.Second
)

// A simulatedAccount makes awstest more like AWS: it uses TLS, has latency with jitter, has lagging indexes and takes
// time to create a table. The test fails if a call uses other credentials, or is not allowed by the README's policy.
type simulatedAccount struct {
	*harness

	url, caFile string
	policy      map[string]string // for each allowed action, the prefix that the resource's name must have

	mu       sync.Mutex
	activeAt map[string]time.Time     // by table name
	usage    map[string]awstest.Usage // by table name, as of its deletion
	queues   int                      // CreateQueue calls
	sqsUnits int                      // billed SQS requests
	bytesOut int
	problems map[string]bool
}

func newSimulatedAccount(t *testing.T) *simulatedAccount {
	t.Helper()
	a := &simulatedAccount{
		harness: newHarness(t), caFile: filepath.Join(t.TempDir(), "ca.pem"), policy: readPolicy(t),
		activeAt: map[string]time.Time{}, usage: map[string]awstest.Usage{}, problems: map[string]bool{},
	}
	a.server.SetReadLag(accountIndexLag)
	a.server.Inject(awstest.Fault{Before: crossNetwork, After: crossNetwork})
	front := httptest.NewUnstartedServer(a)
	front.Config.ErrorLog = log.New(io.Discard, "", 0) // The suites abort many TLS handshakes.
	front.StartTLS()
	t.Cleanup(func() {
		front.Close()
		for problem := range a.problems {
			t.Error(problem)
		}
	})
	a.url = front.URL
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: front.Certificate().Raw})
	basetest.Must(t, os.WriteFile(a.caFile, certificate, 0o600))
	return a
}

// crossNetwork delays a request or a response by a random time, which exposes tests that assume that all calls are
// equally fast. The delay has an upper bound far below the suites' timeouts, so it cannot fail a correct library.
func crossNetwork(ctx context.Context, _ awstest.Call) {
	backoff.Sleep(ctx, minOneWayDelay+backoff.FullJitter(maxOneWayDelay-minOneWayDelay))
}

func readPolicy(t *testing.T) map[string]string {
	t.Helper()
	page, _ := readPage(t)
	_, block, _ := strings.Cut(page, "```json\n")
	var document struct {
		Statement []struct {
			Action   []string
			Resource string
		}
	}
	basetest.Must(t, json.NewDecoder(strings.NewReader(block)).Decode(&document))
	policy := map[string]string{}
	for _, s := range document.Statement {
		for _, action := range s.Action {
			policy[action] = strings.TrimSuffix(resourceName(s.Resource), "*")
		}
	}
	return policy
}

// resourceName returns the last part of an ARN or a queue URL.
func resourceName(s string) string { return s[strings.LastIndexAny(s, ":/")+1:] }

// An accountCall is a request, with the fields that determine which permissions it needs.
type accountCall struct {
	service, operation, authorization string

	TableName, QueueName, QueueUrl, SourceArn string
	TransactItems                             []map[string]struct{ TableName string }
	RequestItems                              map[string]json.RawMessage
	Tags                                      json.RawMessage
}

type permission struct{ action, resource string }

func (c accountCall) permissions() (all []permission) {
	for _, item := range c.TransactItems {
		for kind, target := range item {
			all = append(all, permission{kind + "Item", target.TableName})
		}
	}
	for table := range c.RequestItems {
		all = append(all, permission{c.operation, table})
	}
	if c.operation == "TransactWriteItems" || c.operation == "BatchWriteItem" {
		return all
	}
	name := resourceName(cmp.Or(c.TableName, c.QueueName, c.QueueUrl, c.SourceArn))
	if c.Tags != nil {
		all = append(all, permission{map[string]string{"sqs": "TagQueue", "dynamodb": "TagResource"}[c.service], name})
	}
	return append(all, permission{strings.TrimSuffix(c.operation, "Batch"), name})
}

func (a *simulatedAccount) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c := accountCall{service: "dynamodb", authorization: r.Header.Get("Authorization")}
	api, operation, _ := strings.Cut(r.Header.Get("X-Amz-Target"), ".")
	c.operation = operation
	if api == "AmazonSQS" {
		c.service = "sqs"
	}
	request, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	r.Body = io.NopCloser(bytes.NewReader(request))
	if !json.Valid(request) { // A144 sends invalid JSON, which names no resource and which the server rejects.
		a.server.ServeHTTP(w, r)
		return
	}
	if json.Unmarshal(request, &c) != nil {
		panic(http.ErrAbortHandler)
	}
	creating := a.inspect(c)
	if creating && c.operation != "DescribeTable" {
		http.Error(w, `{"__type":"ResourceInUseException"}`, http.StatusBadRequest)
		return
	}
	recorded := httptest.NewRecorder()
	a.server.ServeHTTP(recorded, r)
	response := recorded.Body.Bytes()
	if creating {
		response = bytes.ReplaceAll(response, []byte(`"ACTIVE"`), []byte(`"CREATING"`))
	} else {
		maps.Copy(w.Header(), recorded.Header())
	}
	a.meter(c, len(request), len(response))
	w.WriteHeader(recorded.Code)
	_, _ = w.Write(response)
}

// inspect checks and records a call. It reports whether the call uses a table that is still being created.
func (a *simulatedAccount) inspect(c accountCall) (creating bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if !strings.Contains(c.authorization, "="+accountKey+"/") || !strings.Contains(c.authorization, accountRegion) {
		a.problems[c.operation+" was called with the wrong credentials or region"] = true
	}
	for _, p := range c.permissions() {
		if prefix, ok := a.policy[c.service+":"+p.action]; !ok || !strings.HasPrefix(p.resource, prefix) {
			a.problems[fmt.Sprintf("the README's policy does not allow %s on %q", p.action, p.resource)] = true
		}
		creating = creating || time.Now().Before(a.activeAt[p.resource])
	}
	switch {
	case c.operation == "CreateQueue":
		a.queues++
	case c.operation == "CreateTable" && a.activeAt[c.TableName].IsZero():
		a.activeAt[c.TableName] = time.Now().Add(tableCreationTime)
	case c.operation == "DeleteTable":
		a.usage[c.TableName] = cmp.Or(a.server.Usage(c.TableName), a.usage[c.TableName])
	}
	return creating
}

func (a *simulatedAccount) meter(c accountCall, requestBytes, responseBytes int) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.bytesOut += responseBytes
	if c.service == "sqs" {
		a.sqsUnits += 1 + (requestBytes+responseBytes)/(64<<10)
	}
}

// totals returns what was created, and its cost at the prices of us-east-1 without the free tier.
// https://aws.amazon.com/sqs/pricing/
// https://aws.amazon.com/dynamodb/pricing/on-demand/
func (a *simulatedAccount) totals() (tables, queues int, usd float64) {
	const perFIFORequest, perWriteUnit, perReadUnit, perByteOut = 0.50e-6, 0.625e-6, 0.125e-6, 0.09e-9
	a.mu.Lock()
	defer a.mu.Unlock()
	usd = float64(a.sqsUnits)*perFIFORequest + float64(a.bytesOut)*perByteOut
	for _, u := range a.usage {
		usd += (u.Write+u.IndexWrite)*perWriteUnit + (u.Read+u.IndexRead)*perReadUnit
	}
	return len(a.activeAt), a.queues, usd
}
