package sqs

import (
	"context"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/awsenv"
	"github.com/claimonce/claimonce/queue"
)

// Open makes a source from the SDK's usual environment (profile, region, AWS_ENDPOINT_URL and so on) and checks it.
// An error says what to fix. If the environment names no region, Open takes it from the queue's URL.
func Open(ctx context.Context, queueURL string) (*Source, error) {
	return OpenWith(ctx, queueURL, Config{})
}

// OpenWith is like [Open] but takes a Config. To configure the SDK's client, use [New].
func OpenWith(ctx context.Context, queueURL string, settings Config) (*Source, error) {
	cfg, err := environment(ctx, nameOf(queueURL), regionOf(queueURL))
	if err != nil {
		return nil, err
	}
	s, err := New(sqs.NewFromConfig(cfg), queueURL, settings)
	if err != nil {
		return nil, err
	}
	if err := s.Check(ctx); err != nil {
		return nil, err
	}
	return s, nil
}

// environment loads and checks the SDK's configuration. region is the fallback, and subject appears in errors.
func environment(ctx context.Context, subject, region string) (aws.Config, error) {
	env, _, err := awsenv.Load(ctx, "SQS", config.WithDefaultRegion(region))
	if err != nil && ctx.Err() != nil { // a cancellation is not a set-up error
		return env, fmt.Errorf("sqs: open %s: %w", subject, err)
	} else if err != nil {
		return env, fmt.Errorf("sqs: open %s: %w: %w", subject, queue.ErrSetup, err)
	}
	return env, nil
}
