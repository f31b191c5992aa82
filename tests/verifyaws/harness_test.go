package main

import (
	"bytes"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/localstack/awstest"
)

// harness holds an in-process AWS emulator and clients connected to it.
type harness struct {
	*testing.T

	server *awstest.Server
	sqs    *sqs.Client
	dynamo *dynamodb.Client
}

func newHarness(t *testing.T) *harness {
	t.Helper()
	server := awstest.New()
	cfg := aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: server.Client(), BaseEndpoint: aws.String("http://aws.invalid"),
	}
	return &harness{t, server, sqs.NewFromConfig(cfg), dynamodb.NewFromConfig(cfg)}
}

func (h *harness) env() *awsEnv { return newAWSEnv(h.sqs, h.dynamo, "test-", false) }

type object = map[string]any

// A breaker is an HTTP client that rewrites requests and responses, so that a correct server appears to have one
// specific bug.
type breaker struct {
	base       aws.HTTPClient
	call       string                                          // name of the API call to modify
	onRequest  func(in object)                                 // modifies the request
	onResponse func(status int, out object, h http.Header) int // modifies the response and returns its status
}

// Do implements [aws.HTTPClient].
func (b *breaker) Do(r *http.Request) (*http.Response, error) {
	_, call, _ := strings.Cut(r.Header.Get("X-Amz-Target"), ".")
	if call != b.call {
		return b.base.Do(r)
	}
	if b.onRequest != nil {
		in, err := read(r.Body)
		if err != nil {
			return nil, err
		}
		b.onRequest(in)
		raw, err := json.Marshal(in)
		if err != nil {
			return nil, err
		}
		r = r.Clone(r.Context())
		r.Body, r.ContentLength = io.NopCloser(bytes.NewReader(raw)), int64(len(raw))
	}
	resp, err := b.base.Do(r)
	if err != nil || b.onResponse == nil {
		return resp, err
	}
	out, err := read(resp.Body)
	if err != nil {
		return nil, err
	}
	resp.StatusCode = b.onResponse(resp.StatusCode, out, resp.Header)
	raw, err := json.Marshal(out)
	if err != nil {
		return nil, err
	}
	resp.Header.Del("X-Amz-Crc32")
	resp.Header.Set("Content-Length", strconv.Itoa(len(raw)))
	resp.Body, resp.ContentLength = io.NopCloser(bytes.NewReader(raw)), int64(len(raw))
	return resp, nil
}

func read(body io.ReadCloser) (object, error) {
	defer func() { _ = body.Close() }() // A close error doesn't matter after reading.
	var o object
	err := json.NewDecoder(body).Decode(&o)
	return o, err
}

// newEnv returns an environment whose clients reach a new emulator through b.
func (b breaker) newEnv(t *testing.T) *awsEnv {
	t.Helper()
	b.base = awstest.New().Client()
	cfg := aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: &b, BaseEndpoint: aws.String("http://aws.invalid"),
	}
	s := sqs.NewFromConfig(cfg, func(o *sqs.Options) { o.DisableMessageChecksumValidation = true })
	return newAWSEnv(s, dynamodb.NewFromConfig(cfg), "test-", true)
}

// runCheck runs the check for f against the faulty server and returns its error.
func (b breaker) runCheck(t *testing.T, f awsFact) (err error) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := b.newEnv(t)
		if f.table {
			w.table.create(t.Context(), w)
		}
		err = runCatchingPanic(t.Context(), w, f.check)
	})
	return err
}

// omit removes the named fields from requests.
func omit(call string, names ...string) breaker {
	return breaker{call: call, onRequest: func(in object) {
		for _, name := range names {
			delete(in, name)
		}
	}}
}

// setField overwrites the named request field if it is present.
func setField(call, name string, value any) breaker {
	return breaker{call: call, onRequest: func(in object) {
		if _, ok := in[name]; ok {
			in[name] = value
		}
	}}
}

// accepting replaces error responses with a successful response whose body is out.
func accepting(call string, out object) breaker {
	return breaker{call: call, onResponse: func(status int, got object, _ http.Header) int {
		if status != http.StatusOK {
			clear(got)
			maps.Copy(got, out)
		}
		return http.StatusOK
	}}
}

// onSuccess applies change to successful responses.
func onSuccess(call string, change func(out object)) breaker {
	return breaker{call: call, onResponse: func(status int, out object, _ http.Header) int {
		if status == http.StatusOK {
			change(out)
		}
		return status
	}}
}

// rejectingWith applies change to error responses.
func rejectingWith(call string, change func(out object, h http.Header)) breaker {
	return breaker{call: call, onResponse: func(status int, out object, h http.Header) int {
		if status != http.StatusOK {
			change(out, h)
		}
		return status
	}}
}

// withCode replaces the error code in error responses.
func withCode(call, code string) breaker {
	return rejectingWith(call, func(out object, h http.Header) {
		out["__type"] = code
		h.Del("X-Amzn-Query-Error")
	})
}

// eachMessage applies change to every received message.
func eachMessage(change func(m object)) breaker {
	return onSuccess("ReceiveMessage", func(out object) {
		for _, m := range list(out["Messages"]) {
			change(m)
		}
	})
}

// systemAttribute overwrites a system attribute on every received message.
func systemAttribute(name, value string) breaker {
	return eachMessage(func(m object) {
		if a, ok := m["Attributes"].(object); ok {
			a[name] = value
		}
	})
}

func list(v any) (out []object) {
	all, _ := v.([]any)
	for _, one := range all {
		if o, ok := one.(object); ok {
			out = append(out, o)
		}
	}
	return out
}
