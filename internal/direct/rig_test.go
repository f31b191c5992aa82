package direct_test

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// A reply is a response that a fault may change.
type reply struct {
	status int
	header http.Header
	body   string
	cut    bool // The connection breaks after the body.
	err    error
}

type fault func(context.Context, *reply)

// A server answers from a script. Its transcript has all that the server, the retryer and the caller can observe.
type server struct {
	t      *testing.T
	script []fault       // for the next requests; later ones succeed
	ahead  time.Duration // of its clock
	creds  aws.Credentials

	callIDs []string

	mu         sync.Mutex // With endpoint discovery, the SDK also uses the retryer in the background.
	transcript []string
}

func newServer(t *testing.T) *server {
	t.Helper()
	return &server{t: t, creds: aws.Credentials{
		AccessKeyID: "key", SecretAccessKey: "secret", SessionToken: "token", AccountID: "111111111111",
	}}
}

func (s *server) notef(format string, args ...any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.transcript = append(s.transcript, fmt.Sprintf(format, args...))
}

// config sets no endpoint, so the SDK resolves the real addresses of AWS.
func (s *server) config() aws.Config {
	return aws.Config{
		Region: "eu-west-1", HTTPClient: s, Credentials: s,
		Retryer: func() aws.Retryer { return notingRetryer{retry.NewStandard(), s} },
	}
}

func (s *server) Retrieve(context.Context) (aws.Credentials, error) { return s.creds, nil }

var successes = map[string]string{
	"PutItem":            `{}`,
	"DeleteMessageBatch": `{"Successful":[{"Id":"0"}]}`,
	"ReceiveMessage": `{"Messages":[{"MessageId":"m","ReceiptHandle":"h","Body":"abc",` +
		`"MD5OfBody":"900150983cd24fb0d6963f7d28e17f72",` +
		`"MessageAttributes":{"Idempotency-Key":{"DataType":"String","StringValue":"k"}}}]}`,
}

func (s *server) Do(req *http.Request) (*http.Response, error) {
	_, call, _ := strings.Cut(req.Header.Get("X-Amz-Target"), ".")
	r := reply{status: http.StatusOK, body: cmp.Or(successes[call], "{}"), header: http.Header{
		"X-Amzn-Requestid": {"id"}, "Date": {time.Now().Add(s.ahead).UTC().Format(http.TimeFormat)},
	}}
	switch {
	case successes[call] == "":
	case s.noteRequest(req).Abs() > 5*time.Minute:
		refuse(400, "InvalidSignatureException")(req.Context(), &r)
	case len(s.script) > 0:
		s.script[0](req.Context(), &r)
		s.script = s.script[1:]
	}
	if r.err != nil {
		return nil, r.err
	}
	var body io.Reader = strings.NewReader(r.body)
	if r.cut {
		body = io.MultiReader(body, iotest.ErrReader(io.ErrUnexpectedEOF))
	}
	return &http.Response{StatusCode: r.status, Header: r.header, Body: io.NopCloser(body), ContentLength: -1}, nil
}

// noteRequest verifies the signature, and notes the request without its random parts. It returns the clock error.
func (s *server) noteRequest(req *http.Request) time.Duration {
	var fields map[string]any
	body, readErr := io.ReadAll(req.Body)
	at, dateErr := time.Parse("20060102T150405Z", req.Header.Get("X-Amz-Date"))
	service := "dynamodb"
	if strings.HasPrefix(req.URL.Host, "sqs") {
		service = "sqs"
	}
	signed, sum := req.Clone(req.Context()), fmt.Sprintf("%x", sha256.Sum256(body))
	signErr := v4.NewSigner().SignHTTP(req.Context(), s.creds, signed, sum, service, "eu-west-1", at)
	if err := errors.Join(readErr, dateErr, signErr, json.Unmarshal(body, &fields)); err != nil {
		s.t.Error(err)
	}
	if !reflect.DeepEqual(req.Header, signed.Header) || req.ContentLength != int64(len(body)) {
		s.t.Errorf("got headers %v and length %d, want %v and %d",
			req.Header, req.ContentLength, signed.Header, len(body))
	}
	h, late := signed.Header, (time.Since(at) + s.ahead).Round(time.Hour)
	h.Del("Authorization")
	h.Set("X-Amz-Date", late.String())
	h.Set("Amz-Sdk-Invocation-Id", s.serial(h.Get("Amz-Sdk-Invocation-Id")))
	h.Set("Amz-Sdk-Request", strings.Split(h.Get("Amz-Sdk-Request"), "; ttl=")[0])
	if id, ok := fields["ReceiveRequestAttemptId"].(string); ok {
		fields["ReceiveRequestAttemptId"] = s.serial(id)
	}
	s.notef("%s %s %v %v, repeatable by net/http: %v", req.Method, req.URL, h, fields, req.GetBody != nil)
	return late
}

// serial replaces a random ID by the position of its first use.
func (s *server) serial(id string) string {
	s.callIDs = append(s.callIDs, id)
	return strconv.Itoa(slices.Index(s.callIDs, id))
}

func refuse(status int, code string) fault {
	return func(_ context.Context, r *reply) {
		r.status, r.body = status, `{"__type":"aws#`+code+`","message":"no"}`
	}
}

// notingRetryer notes each token that is taken or returned.
type notingRetryer struct {
	aws.RetryerV2

	server *server
}

func (r notingRetryer) GetAttemptToken(context.Context) (func(error) error, error) {
	r.server.notef("token taken")
	return func(err error) error {
		r.server.notef("token returned, failed: %v", err != nil)
		return nil
	}, nil
}

func (r notingRetryer) RetryDelay(attempt int, err error) (time.Duration, error) {
	r.server.notef("back-off %d after %v", attempt, err)
	return time.Second, nil
}

// typesOf lists the types in an error's tree.
func typesOf(err error) string {
	names := fmt.Sprintf("%T ", err)
	switch err := err.(type) { //nolint:errorlint // It walks the tree itself.
	case interface{ Unwrap() error }:
		names += typesOf(err.Unwrap())
	case interface{ Unwrap() []error }:
		for _, inner := range err.Unwrap() {
			names += typesOf(inner)
		}
	}
	return names
}

func claim(ctx context.Context, records *dynamo.Store) (store.Record, error) {
	rec := store.Record{
		Key: dedupe.Key{Operation: "refund", ID: "k"}, Schema: store.SchemaVersion,
		State: store.StateInProgress, Revision: "r1",
	}
	return records.Swap(ctx, rec.Key, store.AbsentAt(time.Unix(1, 0)), rec)
}
