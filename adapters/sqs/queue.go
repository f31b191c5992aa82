package sqs

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/awsclient"
	"github.com/claimonce/claimonce/queue"
)

// Queue returns a source for a queue. It makes no call.
//
//	sqs.Queue(url)
//	sqs.Queue(url, sqs.SNS)
//	sqs.Queue(url, sqs.Config{WaitTime: 5 * time.Second})
//
// The source reads the SDK's usual environment (profile, region, AWS_ENDPOINT_URL and so on) when it first needs it.
// If that names no region, the queue's URL does. To configure the SDK's client, use [New].
//
// A consumer calls [Source.Check] before it receives anything, and stops with an error that says what to fix.
func Queue(queueURL string, options ...Option) *Source {
	var cfg Config
	for _, o := range options {
		o.apply(&cfg)
	}
	s := newSource(queueURL, cfg)
	s.connected = awsclient.NewOnce(s.connect)
	return s
}

// An Option is an [Envelope] or a [Config]. Give [Queue] at most one of each, in any order.
type Option interface{ apply(*Config) }

func (e Envelope) apply(to *Config) { to.Envelope = e }

func (c Config) apply(to *Config) {
	c.Envelope = cmp.Or(c.Envelope, to.Envelope)
	*to = c
}

func (s *Source) connect(ctx context.Context) error {
	env, err := environment(ctx, nameOf(s.url), regionOf(s.url))
	if err != nil {
		return errors.Join(s.unfit(s.cfg.validate(s.url)), err)
	}
	return s.use(sqs.NewFromConfig(env))
}

// environment loads and checks the SDK's configuration. region is the fallback, and subject appears in errors.
func environment(ctx context.Context, subject, region string) (aws.Config, error) {
	env, _, err := awsclient.Load(ctx, "SQS", config.WithDefaultRegion(region))
	if err != nil && (ctx.Err() != nil || awsclient.Passing(err)) { // Neither needs a person.
		return env, fmt.Errorf("sqs: open %s: %w", subject, err)
	} else if err != nil {
		return env, fmt.Errorf("sqs: open %s: %w: %w", subject, queue.ErrSetup, err)
	}
	return env, nil
}
