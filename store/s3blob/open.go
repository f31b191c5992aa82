package s3blob

import (
	"context"
	"errors"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/awsenv"
	"github.com/claimonce/claimonce/store"
)

// Open opens a bucket using the SDK's usual environment (profile, region, AWS_ENDPOINT_URL and so on). opts change how
// the environment is read.
//
// Open looks up one blob to test access. Its error says what is missing and what to do. To check the life-cycle rules
// too, use [Store.Check].
func Open(ctx context.Context, bucket string, cfg Config, opts ...func(*config.LoadOptions) error) (*Store, error) {
	env, emulated, err := awsenv.Load(ctx, "S3", opts...)
	if err != nil && ctx.Err() == nil {
		err = fmt.Errorf("%w: %w", store.ErrSetup, err)
	}
	if err != nil {
		return nil, fmt.Errorf("s3blob: open bucket %s: %w", bucket, err)
	}
	cfg.PathStyle = cfg.PathStyle || emulated
	s, err := New(s3.NewFromConfig(env), bucket, cfg)
	if err != nil {
		return nil, err
	}
	if _, err := s.get(ctx, s.keeping()+"~check"); err != nil && !errors.Is(err, results.ErrNoBlob) {
		return nil, s.failed("open", err)
	}
	return s, nil
}
