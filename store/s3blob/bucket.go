package s3blob

import (
	"context"
	"errors"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/awsclient"
	"github.com/claimonce/claimonce/store"
)

// Bucket returns a store for a bucket. It makes no call. The store reads the SDK's usual environment (profile, region,
// AWS_ENDPOINT_URL and so on) when it first needs it. For your own client, use [New].
//
// A consumer calls [Store.CheckSetup] at its start.
func Bucket(name string, cfg Config) *Store {
	s := &Store{bucket: name, cfg: cfg.withDefaults()}
	s.connected = awsclient.NewOnce(s.connect)
	return s
}

func (s *Store) connect(ctx context.Context) error {
	env, emulated, err := awsclient.Load(ctx, "S3")
	switch {
	case err == nil:
		err = s.use(s3.NewFromConfig(env, func(o *s3.Options) { o.UsePathStyle = emulated }))
	case ctx.Err() != nil || awsclient.Passing(err): // Neither needs a person.
		return err
	default:
		err = errors.Join(s.cfg.validate(), err)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", store.ErrSetup, err)
	}
	return nil
}

// CheckSetup verifies the settings, and looks up one blob to test access. Its error says what is missing and what to
// do. [Store.Check] covers the life-cycle rules, which a worker has no permission to read.
func (s *Store) CheckSetup(ctx context.Context) error {
	if _, err := s.get(ctx, s.keeping()+"~check"); err != nil && !errors.Is(err, results.ErrNoBlob) {
		return s.failed("check", err)
	}
	return nil
}
