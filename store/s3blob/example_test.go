package s3blob_test

import (
	"context"
	"errors"
	"log"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/store/memstore"
	"github.com/claimonce/claimonce/store/s3blob"
)

// This example stores a client's large results in a bucket. It needs S3, so it is compiled but not run.
func ExampleBucket() {
	blobs := s3blob.Bucket("results", s3blob.Config{Owner: "111122223333"})
	storage, err := results.New(results.Config{Blobs: blobs})
	if err != nil {
		log.Fatal(err)
	}
	if _, err := dedupe.NewClient(memstore.New(), dedupe.Config{Results: storage}); err != nil {
		log.Fatal(err)
	}
}

// This example checks the bucket's lifecycle rules at deploy time. It needs S3, so it is compiled but not run.
func ExampleStore_Check() {
	ctx := context.Background()
	env, err := config.LoadDefaultConfig(ctx)
	if err != nil {
		log.Fatal(err)
	}
	blobs, err := s3blob.New(s3.NewFromConfig(env), "results", s3blob.Config{Owner: "111122223333"})
	if err != nil {
		log.Fatal(err)
	}
	switch err := blobs.Check(ctx); {
	case errors.Is(err, s3blob.ErrNeverDeleted):
		log.Println("results are safe, but the bucket will grow:", err)
	case err != nil:
		log.Fatal(err)
	}
}
