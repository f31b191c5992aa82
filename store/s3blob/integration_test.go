//go:build integration

package s3blob_test

import (
	"crypto/rand"
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"

	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/s3blob"
	"github.com/claimonce/claimonce/store/storetest"
)

// createBucket creates a bucket on the third-party S3 server at CLAIMONCE_S3_ENDPOINT.
func createBucket(t *testing.T) (client *s3.Client, name string) {
	t.Helper()
	endpoint := os.Getenv("CLAIMONCE_S3_ENDPOINT")
	if endpoint == "" {
		t.Fatal("set CLAIMONCE_S3_ENDPOINT to the URL of an S3 server, for example http://127.0.0.1:4566")
	}
	client = s3.NewFromConfig(aws.Config{
		Region: "us-east-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		BaseEndpoint: &endpoint,
	}, func(o *s3.Options) { o.UsePathStyle = true })
	name = "claimonce-" + strings.ToLower(rand.Text())
	if _, err := client.CreateBucket(t.Context(), &s3.CreateBucketInput{Bucket: &name}); err != nil {
		t.Fatal(err)
	}
	return client, name
}

func TestIntegrationStorePassesConformanceTests(t *testing.T) {
	t.Parallel()
	client, name := createBucket(t)
	storetest.RunBlobs(t, storetest.BlobHarness{
		Open: func() (results.BlobStore, error) { return s3blob.New(client, name, s3blob.Config{}) },
	})
}

func TestIntegrationCheckReadsLifecycleRules(t *testing.T) {
	t.Parallel()
	client, name := createBucket(t)
	s, err := s3blob.New(client, name, s3blob.Config{})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Check(t.Context()); !errors.Is(err, s3blob.ErrNeverDeleted) {
		t.Errorf("without a rule: got %v, want ErrNeverDeleted", err)
	}
	for days, want := range map[int32]error{30: store.ErrMisconfigured, 31: nil} {
		_, err := client.PutBucketLifecycleConfiguration(t.Context(), &s3.PutBucketLifecycleConfigurationInput{
			Bucket: &name,
			LifecycleConfiguration: &types.BucketLifecycleConfiguration{Rules: []types.LifecycleRule{{
				ID: aws.String("claimonce"), Status: types.ExpirationStatusEnabled,
				Filter:     &types.LifecycleRuleFilter{Prefix: aws.String("claimonce/expires/")},
				Expiration: &types.LifecycleExpiration{Days: aws.Int32(days)},
			}}},
		})
		if err != nil {
			t.Fatal(err)
		}
		if err := s.Check(t.Context()); !errors.Is(err, want) {
			t.Errorf("with %d days: got %v, want %v", days, err, want)
		}
	}
}

func TestIntegrationMissingBucketReturnsErrMisconfigured(t *testing.T) {
	t.Parallel()
	client, name := createBucket(t)
	s, err := s3blob.New(client, name+"-not", s3blob.Config{})
	if err != nil {
		t.Fatal(err)
	}
	_, err = s.Get(t.Context(), "aa/"+strings.Repeat("a", 64))
	if !errors.Is(err, store.ErrMisconfigured) || errors.Is(err, results.ErrNoBlob) {
		t.Errorf("got %v, want ErrMisconfigured", err)
	}
}
