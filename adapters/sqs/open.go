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

// OpenWith is [Open] with settings of the source. For settings of the SDK's client see [New].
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

// environment is the SDK's own, with a region to fall back on, and checked: what an error is about is called subject.
func environment(ctx context.Context, subject, region string) (aws.Config, error) {
	env, _, err := awsenv.Load(ctx, "SQS", config.WithDefaultRegion(region))
	if err != nil && ctx.Err() != nil { // told to stop: nothing is wrong with the set-up
		return env, fmt.Errorf("sqs: open %s: %w", subject, err)
	} else if err != nil {
		return env, fmt.Errorf("sqs: open %s: %w: %w", subject, queue.ErrSetup, err)
	}
	return env, nil
}
