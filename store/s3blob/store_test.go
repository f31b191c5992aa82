package s3blob_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/s3blob"
	"github.com/claimonce/claimonce/store/storetest"
)

// fakeBucket is an in-memory S3 bucket. If faults are queued, the next one handles the request instead of the bucket.
// A fault can call done to make the request take effect anyway.
type fakeBucket struct {
	mu      sync.Mutex
	objects map[string][]byte
	faults  []func(w http.ResponseWriter, done func())
	calls   int
	header  http.Header // headers of the most recent request
}

func (b *fakeBucket) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // The client disconnected.
	}
	b.mu.Lock()
	b.calls++
	b.header = r.Header.Clone()
	var fault func(http.ResponseWriter, func())
	if len(b.faults) > 0 {
		fault, b.faults = b.faults[0], b.faults[1:]
	}
	b.mu.Unlock()
	if fault != nil {
		fault(w, func() { b.respond(httptest.NewRecorder(), r, body) })
		return
	}
	b.respond(w, r, body)
}

func (b *fakeBucket) respond(w http.ResponseWriter, r *http.Request, body []byte) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.Method == http.MethodPut {
		b.objects[r.URL.Path] = body
		return
	}
	data, ok := b.objects[r.URL.Path]
	if !ok {
		reject(w, http.StatusNotFound, "NoSuchKey")
		return
	}
	_, _ = w.Write(data)
}

func reject(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, "<Error><Code>%s</Code><Message>by the test</Message></Error>", code)
}

func responds(status int, code string) func(http.ResponseWriter, func()) {
	return func(w http.ResponseWriter, _ func()) { reject(w, status, code) }
}

// dropResponse is a fault that applies the request and then drops the connection without responding.
func dropResponse(_ http.ResponseWriter, done func()) {
	done()
	panic(http.ErrAbortHandler)
}

func truncateResponse(w http.ResponseWriter, _ func()) {
	w.Header().Set("Content-Length", "4")
	_, _ = io.WriteString(w, "wh")
	_ = http.NewResponseController(w).Flush()
	panic(http.ErrAbortHandler)
}

func newTestStore(t *testing.T, cfg s3blob.Config) (*fakeBucket, *s3blob.Store) {
	t.Helper()
	b := &fakeBucket{objects: map[string][]byte{}}
	server := httptest.NewServer(b)
	t.Cleanup(server.Close)
	client := s3.NewFromConfig(aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		BaseEndpoint: &server.URL,
		Retryer:      func() aws.Retryer { return retry.AddWithMaxBackoffDelay(retry.NewStandard(), time.Millisecond) },
	}, func(o *s3.Options) { o.UsePathStyle = true })
	s, err := s3blob.New(client, "results", cfg)
	if err != nil {
		t.Fatal(err)
	}
	return b, s
}

var blob = "aa/" + strings.Repeat("a", 64)

func TestStorePassesConformanceTests(t *testing.T) {
	t.Parallel()
	_, s := newTestStore(t, s3blob.Config{})
	storetest.RunBlobs(t, storetest.BlobHarness{Open: func() (results.BlobStore, error) { return s, nil }})
}

func TestCallsAreRetriedAfterServerErrorOrLostResponse(t *testing.T) {
	t.Parallel()
	for name, fault := range map[string]func(http.ResponseWriter, func()){
		"503": responds(http.StatusServiceUnavailable, "SlowDown"),
		"500": responds(http.StatusInternalServerError, "InternalError"), "response lost": dropResponse,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b, s := newTestStore(t, s3blob.Config{})
			b.faults = append(b.faults, fault)
			if err := s.Put(t.Context(), blob, []byte("whole"), time.Now().Add(time.Hour)); err != nil || b.calls != 2 {
				t.Errorf("put: got %v after %d calls, want success after 2", err, b.calls)
			}
			b.faults = append(b.faults, fault)
			if got, err := s.Get(t.Context(), blob); err != nil || string(got) != "whole" || b.calls != 4 {
				t.Errorf("get: got %q, %v after %d calls, want the complete blob after 4", got, err, b.calls)
			}
		})
	}
}

func TestGetRetriesTruncatedResponse(t *testing.T) {
	t.Parallel()
	b, s := newTestStore(t, s3blob.Config{})
	if err := s.Put(t.Context(), blob, []byte("whole"), time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	b.faults = append(b.faults, truncateResponse)
	if got, err := s.Get(t.Context(), blob); err != nil || string(got) != "whole" {
		t.Errorf("got %q, %v, want the whole blob", got, err)
	}
}

func TestS3ErrorCodesMapToSentinelErrors(t *testing.T) {
	t.Parallel()
	for code, c := range map[string]struct {
		status int
		want   error
	}{
		"NoSuchBucket": {404, store.ErrMisconfigured}, "AccessDenied": {403, store.ErrMisconfigured},
		"NoSuchKey":          {404, results.ErrNoBlob},
		"InvalidAccessKeyId": {403, store.ErrMisconfigured}, "EntityTooLarge": {400, store.ErrTooLarge},
		"InvalidObjectState": {403, store.ErrMisconfigured}, "ExpiredToken": {400, store.ErrMisconfigured},
	} {
		t.Run(code, func(t *testing.T) {
			t.Parallel()
			b, s := newTestStore(t, s3blob.Config{})
			for range 3 { // The SDK retries some codes.
				b.faults = append(b.faults, responds(c.status, code))
			}
			_, err := s.Get(t.Context(), blob)
			if !errors.Is(err, c.want) || errors.Is(err, results.ErrNoBlob) != (code == "NoSuchKey") {
				t.Errorf("got %v, want %v", err, c.want)
			}
			if code == "InvalidAccessKeyId" && !strings.Contains(err.Error(), "set AWS_ENDPOINT_URL") {
				t.Errorf("got %v, want advice for a local emulator", err)
			}
			if code == "ExpiredToken" && !strings.Contains(err.Error(), "could not refresh them") {
				t.Errorf("got %v, want it to mention a failed refresh", err)
			}
		})
	}
}

func TestPermanentBlobsUseSeparatePrefix(t *testing.T) {
	t.Parallel()
	b, s := newTestStore(t, s3blob.Config{Prefix: "app/results/", KMSKey: "alias/results"})
	err := errors.Join(s.Put(t.Context(), blob, nil, time.Now()), s.Put(t.Context(), blob, nil, time.Time{}))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range []string{"/results/app/results/expires/" + blob, "/results/app/results/keep/" + blob} {
		if _, ok := b.objects[path]; !ok {
			t.Errorf("object %s does not exist", path)
		}
	}
	if got := b.header.Get("X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id"); got != "alias/results" {
		t.Errorf("got KMS key %q, want the configured one", got)
	}
	if b.header.Get("X-Amz-Checksum-Sha256") == "" {
		t.Errorf("no checksum was sent")
	}
}

func TestGetTimesOutOnUnresponsiveServer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s, err := s3blob.New(s3.New(s3.Options{
			Region: "us-east-1", BaseEndpoint: aws.String("http://s3.invalid"), HTTPClient: hangingClient{},
		}), "results", s3blob.Config{})
		if err != nil {
			t.Fatal(err)
		}
		began := time.Now()
		_, err = s.Get(t.Context(), blob)
		if err == nil || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, results.ErrNoBlob) {
			t.Errorf("got %v, want an error that is not the caller's deadline", err)
		}
		if took := time.Since(began); took != 30*time.Second {
			t.Errorf("gave up after %v, want 30s", took)
		}
	})
}

type hangingClient struct{}

func (hangingClient) Do(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestNewReportsAllConfigErrors(t *testing.T) {
	t.Parallel()
	_, err := s3blob.New(nil, "", s3blob.Config{Window: -1, Prefix: "/x"})
	if err == nil {
		t.Fatal("got no error")
	}
	for _, part := range []string{"client", "bucket", "Window", "Prefix"} {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("got %v, want it to mention %s", err, part)
		}
	}
}

func TestEveryCallSendsExpectedBucketOwner(t *testing.T) {
	t.Parallel()
	const owner = "123456789012"
	b, s := newTestStore(t, s3blob.Config{Owner: owner})
	for name, call := range map[string]func() error{
		"Put":   func() error { return s.Put(t.Context(), blob, nil, time.Time{}) },
		"Get":   func() error { _, err := s.Get(t.Context(), blob); return err },
		"Check": func() error { return s.Check(t.Context()) },
	} {
		err := call()
		if got := b.header.Get("X-Amz-Expected-Bucket-Owner"); got != owner {
			t.Errorf("%s: got owner %q (%v), want %s", name, got, err, owner)
		}
	}
	for _, bad := range []string{"", "acme"} {
		_, err := s3blob.New(s3.New(s3.Options{}), "results", s3blob.Config{Owner: bad})
		if !strings.Contains(fmt.Sprint(err), "Owner") {
			t.Errorf("Owner %q on AWS: got %v, want an error that mentions Owner", bad, err)
		}
	}
}

func TestBucketConfiguresClientFromEnvironment(t *testing.T) {
	b := &fakeBucket{objects: map[string][]byte{}}
	server := httptest.NewServer(b)
	defer server.Close()
	basetest.SetIsolatedAWSEnv(t, map[string]string{
		"AWS_ENDPOINT_URL_S3": server.URL, "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test",
	})
	s := s3blob.Bucket("results", s3blob.Config{})
	if err := s.CheckAtStartup(t.Context()); err != nil || b.calls != 1 {
		t.Fatalf("got %v after %d calls, want success after 1", err, b.calls)
	}
	if err := s.Put(t.Context(), blob, []byte("whole"), time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	for path := range b.objects {
		if !strings.HasPrefix(path, "/results/") {
			t.Errorf("got path %s, want path-style addressing for a non-AWS endpoint", path)
		}
	}
	if got, err := s.Get(t.Context(), blob); err != nil || string(got) != "whole" {
		t.Errorf("got %q, %v", got, err)
	}
}

// Problems with the environment or the bucket must be reported at startup, with advice on how to fix them.
func TestBucketReportsSetupProblemsAtStartup(t *testing.T) {
	local := map[string]string{
		"AWS_ENDPOINT_URL": "http://127.0.0.1:1", "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test",
	}
	for name, c := range map[string]struct {
		env   map[string]string
		fault func(http.ResponseWriter, func())
		setup bool
		says  string
	}{
		"no region": {
			env:   map[string]string{"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test"},
			setup: true, says: "AWS_REGION",
		},
		"no credentials": {env: map[string]string{"AWS_REGION": "eu-west-1"}, setup: true, says: "AWS_PROFILE"},
		"no bucket": {
			env: local, fault: responds(http.StatusNotFound, "NoSuchBucket"), setup: true, says: "results",
		},
		"access denied": {
			env: local, fault: responds(http.StatusForbidden, "AccessDenied"), setup: true, says: "results",
		},
		"no server": {env: local, says: "results"},
	} {
		t.Run(name, func(t *testing.T) {
			basetest.SetIsolatedAWSEnv(t, c.env)
			if c.fault != nil {
				b := &fakeBucket{faults: []func(http.ResponseWriter, func()){c.fault}}
				server := httptest.NewServer(b)
				defer server.Close()
				t.Setenv("AWS_ENDPOINT_URL", server.URL)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			err := s3blob.Bucket("results", s3blob.Config{}).CheckAtStartup(ctx)
			if err == nil || errors.Is(err, store.ErrMisconfigured) != c.setup ||
				!strings.Contains(err.Error(), c.says) {
				t.Errorf("got %v, want an error that mentions %q, misconfigured: %t", err, c.says, c.setup)
			}
		})
	}
}
