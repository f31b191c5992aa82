package direct

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"maps"
	"net/http"
	"net/url"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/smithy-go"
	smithyrand "github.com/aws/smithy-go/rand"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/claimonce/claimonce/internal/awshttp"
)

const (
	headerAgent   = "User-Agent"
	headerAttempt = "Amz-Sdk-Request"
	headerCallID  = "Amz-Sdk-Invocation-Id"
)

// usualBody is enough bytes for the put of a record with a small result.
const usualBody = 1152

func (c *Call[O, In, Out]) encode(ctx context.Context, in In) (body []byte, ok bool) {
	if c.op.Encode != nil {
		return c.op.Encode(make([]byte, 0, usualBody), in)
	}
	req, err := c.serialize(ctx, in)
	if err != nil {
		return nil, false
	}
	size, _, _ := req.StreamLength() // It is only a hint.
	body, err = awshttp.ReadAll(io.NopCloser(req.GetStream()), size)
	return body, err == nil
}

// serialize runs the SDK's encoder, which sets the body and the protocol's headers.
func (s *sender) serialize(ctx context.Context, in smithy.Serializable) (*smithyhttp.Request, error) {
	req := &smithyhttp.Request{Request: &http.Request{URL: &url.URL{}, Header: http.Header{}}}
	return req, s.protocol.SerializeRequest(ctx, s.schema, in, req)
}

// request leaves GetBody unset, as the SDK does, so that net/http never repeats a request by itself.
func (r *route) request(ctx context.Context, body []byte) *http.Request {
	req := http.Request{
		Method: http.MethodPost, URL: new(r.url), Header: maps.Clone(r.header),
		Body: io.NopCloser(bytes.NewReader(body)), ContentLength: int64(len(body)),
	}
	id, _ := smithyrand.NewUUID(rand.Reader).GetUUID() // crypto/rand never fails.
	req.Header[headerCallID] = []string{id}
	return req.WithContext(ctx)
}

func (s *sender) sign(req *http.Request, body []byte, creds aws.Credentials, at time.Time) error {
	sum := sha256.Sum256(body)
	return s.signer.SignHTTP(req.Context(), creds, req, hex.EncodeToString(sum[:]), s.signingName, s.region, at)
}
