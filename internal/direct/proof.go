package direct

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/claimonce/claimonce/internal/awshttp"
)

// A route is the result of a rehearsal.
type route struct {
	obstacle string // why the direct path is closed; empty if it is open
	account  string // of the credentials
	url      url.URL
	header   http.Header // those that are the same in every request
}

// rehearse lets the SDK build a request without sending it, and compares it with ours. It returns nil if the SDK did
// not get that far, for example because the context has ended.
func (c *Call[O, In, Out]) rehearse(ctx context.Context, in In) (r *route) {
	creds, err := c.credentials.Retrieve(ctx)
	if err != nil {
		return nil
	}
	encoded, err := c.serialize(ctx, in)
	body, ok := c.encode(ctx, in)
	if err != nil || !ok {
		return nil
	}
	compare := smithyhttp.ClientDoFunc(func(theirs *http.Request) (*http.Response, error) {
		r = newRoute(theirs, encoded.Header, creds)
		if err := c.compare(ctx, r, body, creds, theirs); err != nil {
			r.obstacle = "the SDK's request is different: " + err.Error()
		}
		// An error would count against the user's retryer.
		return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
	})
	_, _ = c.op.SDK(ctx, in, func(o *O) { setOption(o, "HTTPClient", compare) })
	return r
}

// newRoute takes the address and the User-Agent from the SDK. They cannot vary, since custom resolvers keep the SDK.
func newRoute(theirs *http.Request, header http.Header, creds aws.Credentials) *route {
	r := &route{account: creds.AccountID, url: *theirs.URL, header: header}
	r.header.Set(headerAgent, theirs.Header.Get(headerAgent))
	attempt, _, _ := strings.Cut(theirs.Header.Get(headerAttempt), "; ttl=")
	r.header.Set(headerAttempt, attempt)
	if theirs.Header.Get("Accept-Encoding") == "identity" {
		r.header.Set("Accept-Encoding", "identity")
	}
	return r
}

// compare names the first difference between the SDK's request and ours. It never shows a value, which may be secret.
func (s *sender) compare(
	ctx context.Context, r *route, ourBody []byte, creds aws.Credentials, theirs *http.Request,
) error {
	theirBody, err := awshttp.ReadAll(theirs.Body, theirs.ContentLength)
	if err != nil || !sameJSON(ourBody, theirBody) {
		return errors.New("body")
	}
	// Given the SDK's time, call ID and order of JSON members, even the signature must be the same.
	ours := r.request(ctx, theirBody)
	ours.Header[headerCallID], ours.Header[headerAttempt] = theirs.Header[headerCallID], theirs.Header[headerAttempt]
	at, err := signedAt(theirs)
	if err != nil || s.sign(ours, theirBody, creds, at) != nil {
		return errors.New("signature")
	}
	if ours.Method != theirs.Method || ours.Host != theirs.Host || ours.URL.String() != theirs.URL.String() {
		return errors.New("method or address")
	}
	var differing []string
	all := ours.Header.Clone()
	maps.Copy(all, theirs.Header)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		if !slices.Equal(ours.Header[name], theirs.Header[name]) {
			differing = append(differing, name)
		}
	}
	if len(differing) > 0 {
		return errors.New("headers " + strings.Join(differing, ", "))
	}
	s.skew.Store(int64(time.Until(at).Truncate(time.Minute))) // Start with what the SDK has learned from other calls.
	return nil
}

func signedAt(req *http.Request) (time.Time, error) {
	return time.Parse("20060102T150405Z", req.Header.Get("X-Amz-Date"))
}

func sameJSON(a, b []byte) bool {
	var x, y any
	return json.Unmarshal(a, &x) == nil && json.Unmarshal(b, &y) == nil && reflect.DeepEqual(x, y)
}
