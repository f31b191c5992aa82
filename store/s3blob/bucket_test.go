package s3blob_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/s3blob"
)

func TestBucket(t *testing.T) {
	b := &bucketDouble{objects: map[string][]byte{}}
	server := httptest.NewServer(b)
	defer server.Close()
	basetest.SetAWSEnv(t, map[string]string{
		"AWS_ENDPOINT_URL_S3": server.URL, "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test",
	})
	s := s3blob.Bucket("results", s3blob.Config{})
	if err := s.CheckSetup(t.Context()); err != nil || b.calls != 1 {
		t.Fatalf("got %v after %d calls, want a store after one", err, b.calls)
	}
	if err := s.Put(t.Context(), blob, []byte("whole"), time.Now().Add(time.Hour)); err != nil {
		t.Fatal(err)
	}
	for path := range b.objects {
		if !strings.HasPrefix(path, "/results/") {
			t.Errorf("put to %s, want the bucket in the path, since the server is no AWS one", path)
		}
	}
	if got, err := s.Get(t.Context(), blob); err != nil || string(got) != "whole" {
		t.Errorf("got %q, %v", got, err)
	}
}

// What is wrong with the environment or the bucket is told at once, with what to do.
func TestBucketSaysWhatIsMissing(t *testing.T) {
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
			env: local, fault: answers(http.StatusNotFound, "NoSuchBucket"), setup: true, says: "results",
		},
		"not allowed": {
			env: local, fault: answers(http.StatusForbidden, "AccessDenied"), setup: true, says: "results",
		},
		"no server": {env: local, says: "results"},
	} {
		t.Run(name, func(t *testing.T) {
			basetest.SetAWSEnv(t, c.env)
			if c.fault != nil {
				b := &bucketDouble{faults: []func(http.ResponseWriter, func()){c.fault}}
				server := httptest.NewServer(b)
				defer server.Close()
				t.Setenv("AWS_ENDPOINT_URL", server.URL)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
			defer cancel()
			err := s3blob.Bucket("results", s3blob.Config{}).CheckSetup(ctx)
			if err == nil || errors.Is(err, store.ErrSetup) != c.setup ||
				!strings.Contains(err.Error(), c.says) {
				t.Errorf("got %v, want an error that speaks of %q, of the set-up: %t", err, c.says, c.setup)
			}
		})
	}
}
