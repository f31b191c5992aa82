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

// NewBufferingHTTPClient returns a [BufferingHTTPClient] around the user's. If base is nil or the SDK's default, the
// result also keeps enough idle connections for concurrent calls.
func NewBufferingHTTPClient(base aws.HTTPClient) aws.HTTPClient {
	switch c := base.(type) {
	case nil:
		return BufferingHTTPClient{newDefaultHTTPClient()}
	case *awshttp.BuildableClient:
		return BufferingHTTPClient{c.WithTransportOptions(setIdleConnLimits)}
	case BufferingHTTPClient:
		return c
	}
	return BufferingHTTPClient{base}
}

// BufferingHTTPClient exposes only Read and Close of a request body, and returns only complete responses.
//
// The SDK closes the request body once the response headers arrive. The transport may still be checking that nothing is
// left to send, and now gets io.EOF from the body's WriteTo. It treats that as a failed write and closes the connection
// while the response is being read. The SDK retries silently. For a ReceiveMessage, the first response's messages stay
// hidden until their visibility timeout. This hit 1 to 2.4 in 100 receives from fast loopback servers, with
// aws-sdk-go-v2 1.48.0 and smithy-go 1.28.9.
//
// A body that has only Read and Close avoids the problem. A small body is copied instead, so that it is also sent in
// one piece with its headers.
type BufferingHTTPClient struct{ base aws.HTTPClient }

// Do implements [aws.HTTPClient].
func (c BufferingHTTPClient) Do(r *http.Request) (*http.Response, error) {
	if r.Body != nil && r.Body != http.NoBody {
		plain := *r
		var err error
		plain.Body, err = wrapRequestBody(r)
		if err != nil {
			return nil, err
		}
		r = &plain
	}
	resp, err := c.base.Do(r)
	if err != nil {
		return resp, err
	}
	return bufferResponse(resp)
}

// maxBufferedRequestBytes covers nearly all calls. Copying this much is cheaper than letting net/http send it in parts.
const maxBufferedRequestBytes = 64 << 10

// wrapRequestBody copies a small body into a reader that net/http knows cannot block. For any other reader, net/http
// sends the headers first, which costs a system call and a packet.
func wrapRequestBody(r *http.Request) (io.ReadCloser, error) {
	if r.ContentLength <= 0 || r.ContentLength > maxBufferedRequestBytes {
		return plainReadCloser{r.Body}, nil
	}
	b, err := readAndClose(r.Body, r.ContentLength)
	if err != nil {
		return nil, fmt.Errorf("reading the request's body: %w", err)
	}
	return io.NopCloser(bytes.NewReader(b)), nil
}

// bufferResponse reads the entire response.
// A connection that breaks midway then fails the call, and the SDK retries it.
// Otherwise the SDK would treat half a response as a decoding error, which it never retries.
func bufferResponse(resp *http.Response) (*http.Response, error) {
	if resp.Body == nil || resp.Body == http.NoBody {
		return resp, nil
	}
	b, err := readAndClose(resp.Body, resp.ContentLength)
	if err != nil {
		return nil, fmt.Errorf("the response broke off: %w", err)
	}
	resp.Body = io.NopCloser(bytes.NewReader(b))
	return resp, nil
}

type plainReadCloser struct{ body io.ReadCloser }

func (r plainReadCloser) Read(p []byte) (int, error) { return r.body.Read(p) }
func (r plainReadCloser) Close() error               { return r.body.Close() }

// maxIdleConns is high, because a call that finds no idle connection must open one.
const maxIdleConns = 256

func newDefaultHTTPClient() aws.HTTPClient {
	return awshttp.NewBuildableClient().WithTransportOptions(setIdleConnLimits)
}

func setIdleConnLimits(t *http.Transport) {
	t.MaxIdleConns = max(t.MaxIdleConns, maxIdleConns)
	t.MaxIdleConnsPerHost = max(t.MaxIdleConnsPerHost, maxIdleConns)
	t.IdleConnTimeout = max(t.IdleConnTimeout, 90*time.Second)
}
