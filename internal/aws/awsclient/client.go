package awsclient

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
)

// NewBufferingHTTPClient wraps base in a [BufferingHTTPClient]. If base is nil or the SDK's default client, the result
// has its own connections, with idle limits that suit concurrent calls.
func NewBufferingHTTPClient(base aws.HTTPClient) BufferingHTTPClient {
	switch c := base.(type) {
	case nil:
		return NewBufferingHTTPClient(awshttp.NewBuildableClient())
	case *awshttp.BuildableClient:
		return BufferingHTTPClient{own: &closableClient{template: c.WithTransportOptions(setIdleConnLimits)}}
	case BufferingHTTPClient:
		return c
	}
	return BufferingHTTPClient{borrowed: base}
}

// BufferingHTTPClient buffers small request bodies so that they are sent together with the headers, and reads each
// response in full before returning it.
type BufferingHTTPClient struct {
	// Exactly one of these is set.
	own      *closableClient
	borrowed aws.HTTPClient // the application's client
}

// CloseIdleConnections closes the client's own connections once the calls in flight have finished. The client remains
// usable. It does nothing if the connections belong to the application's HTTP client.
func (c BufferingHTTPClient) CloseIdleConnections() {
	if c.own != nil {
		c.own.retirePool()
	}
}

// Do implements [aws.HTTPClient].
func (c BufferingHTTPClient) Do(r *http.Request) (*http.Response, error) {
	r, err := bufferRequest(r)
	if err != nil {
		return nil, err
	}
	client := c.borrowed
	if c.own != nil {
		pool := c.own.acquirePool()
		defer pool.release() // By then, the response has been read in full.
		client = pool.client
	}
	resp, err := client.Do(r)
	if err != nil {
		return resp, err
	}
	return bufferResponse(resp)
}

// maxBufferedRequestBytes is the size of the largest request body that is buffered, and covers nearly all calls. Up to
// this size, copying the body is cheaper than letting net/http send it separately from the headers.
const maxBufferedRequestBytes = 64 << 10

// bufferRequest copies a small body into a reader that net/http knows cannot block. For any other reader, net/http
// sends the headers first, which costs a system call and a packet.
func bufferRequest(r *http.Request) (*http.Request, error) {
	if r.Body == nil || r.ContentLength <= 0 || r.ContentLength > maxBufferedRequestBytes {
		return r, nil
	}
	b, err := readAndClose(r.Body, r.ContentLength)
	if err != nil {
		return nil, fmt.Errorf("reading the request body: %w", err)
	}
	buffered := *r
	buffered.Body = io.NopCloser(bytes.NewReader(b))
	return &buffered, nil
}

// bufferResponse reads the entire response body, so that a connection that breaks midway causes a transport error,
// which the SDK retries. Otherwise the SDK would treat the truncated body as a decoding error, which it never retries.
func bufferResponse(resp *http.Response) (*http.Response, error) {
	if resp.Body == nil || resp.Body == http.NoBody {
		return resp, nil
	}
	b, err := readAndClose(resp.Body, resp.ContentLength)
	if err != nil {
		return nil, fmt.Errorf("reading the response body: %w", err)
	}
	resp.Body = io.NopCloser(bytes.NewReader(b))
	return resp, nil
}

// maxIdleConns is high, because a call that finds no idle connection must open one.
const maxIdleConns = 256

func setIdleConnLimits(t *http.Transport) {
	t.MaxIdleConns = max(t.MaxIdleConns, maxIdleConns)
	t.MaxIdleConnsPerHost = max(t.MaxIdleConnsPerHost, maxIdleConns)
	t.IdleConnTimeout = max(t.IdleConnTimeout, 90*time.Second)
}
