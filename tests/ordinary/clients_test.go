//go:build long

package ordinary_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"github.com/go-resty/resty/v2"
	"github.com/hashicorp/go-retryablehttp"
	"github.com/stripe/stripe-go/v85"
	"go.opentelemetry.io/contrib/instrumentation/net/http/otelhttp"
	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/claimonce/claimonce/dedupe/provider"
)

// A payFunc sends one payment to the bank. It must use transport, which reaches only the fake servers.
type payFunc func(ctx context.Context, transport http.RoundTripper, key string) error

// clients lists the programs. If a program logs in inside its step, every recovery that blocks a second request must
// reject it with the advice to use ReadOnly, and withReadOnly is the program after following that advice.
func clients() map[string]struct{ pay, withReadOnly payFunc } {
	same := func(ctx context.Context) context.Context { return ctx }
	return map[string]struct{ pay, withReadOnly payFunc }{
		"oauth2 with a long-lived context": {pay: payWithOAuth(func(context.Context) context.Context {
			return context.Background()
		})},
		"oauth2 with the step's context": {payWithOAuth(same), payWithOAuth(provider.ReadOnly)},
		"AWS with container credentials": {pay: payWithAWS(containerCredentialsURL, same)},
		"AWS with other credentials": {
			payWithAWS(loginURL+"/role", same), payWithAWS(loginURL+"/role", provider.ReadOnly),
		},
		"stripe-go":        {pay: payWithStripe},
		"otelhttp":         {pay: payWithOTel},
		"resty":            {pay: payWithResty},
		"go-retryablehttp": {pay: payWithRetryableHTTP},
	}
}

func post(ctx context.Context, client *http.Client, key string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, bankURL, strings.NewReader(`{"cents":4200}`))
	if err != nil {
		return err
	}
	req.Header.Set("Idempotency-Key", key)
	resp, err := client.Do(req)
	if err == nil {
		defer func() { _ = resp.Body.Close() }()
		_, _ = io.Copy(io.Discard, resp.Body)
	}
	return provider.Error(ctx, resp, err)
}

func payWithOAuth(forLogin func(context.Context) context.Context) payFunc {
	return func(ctx context.Context, transport http.RoundTripper, key string) error {
		login := clientcredentials.Config{ClientID: "shop", ClientSecret: "secret", TokenURL: loginURL + "/token"}
		loginCtx := context.WithValue(forLogin(ctx), oauth2.HTTPClient, &http.Client{Transport: transport})
		return post(ctx, login.Client(loginCtx), key)
	}
}

// payWithAWS starts with an empty cache, so that the SDK refreshes its credentials during the call. PurgeQueue stands
// in for any call with a side effect.
func payWithAWS(credentialsURL string, forLogin func(context.Context) context.Context) payFunc {
	return func(ctx context.Context, transport http.RoundTripper, key string) error {
		client := &http.Client{Transport: transport}
		cache := aws.NewCredentialsCache(
			endpointcreds.New(credentialsURL, func(o *endpointcreds.Options) { o.HTTPClient = client }))
		retrieve := func(ctx context.Context) (aws.Credentials, error) { return cache.Retrieve(forLogin(ctx)) }
		api := sqs.New(sqs.Options{
			Region: "eu-west-1", BaseEndpoint: new(bankURL), HTTPClient: client,
			Credentials: aws.CredentialsProviderFunc(retrieve),
		}, sqs.WithAPIOptions(smithyhttp.SetHeaderValue("Idempotency-Key", key)))
		_, err := api.PurgeQueue(ctx, &sqs.PurgeQueueInput{QueueUrl: new(bankURL + "/1/q")})
		return err
	}
}

func payWithStripe(ctx context.Context, transport http.RoundTripper, key string) error {
	backends := stripe.NewBackendsWithConfig(&stripe.BackendConfig{
		URL: new(bankURL), HTTPClient: &http.Client{Transport: transport},
		LeveledLogger: &stripe.LeveledLogger{Level: stripe.LevelNull},
	})
	params := &stripe.RefundCreateParams{Charge: new("ch_1")}
	params.SetIdempotencyKey(key)
	_, err := stripe.NewClient("sk_test_x", stripe.WithBackends(backends)).V1Refunds.Create(ctx, params)
	return err
}

func payWithOTel(ctx context.Context, transport http.RoundTripper, key string) error {
	return post(ctx, &http.Client{Transport: otelhttp.NewTransport(transport)}, key)
}

// payWithResty turns on resty's own trace, which uses the same hooks as a step.
func payWithResty(ctx context.Context, transport http.RoundTripper, key string) error {
	client := resty.New().SetTransport(transport).SetLogger(silentLogger{}).EnableTrace().SetRetryCount(2).
		AddRetryCondition(func(r *resty.Response, _ error) bool { return r.StatusCode() >= 500 })
	resp, err := client.R().SetContext(ctx).SetHeader("Idempotency-Key", key).SetBody(`{"cents":4200}`).Post(bankURL)
	if err == nil && resp.IsError() {
		err = errors.New(resp.Status())
	}
	return provider.StatusError(ctx, resp.StatusCode(), resp.Header(), err)
}

type silentLogger struct{}

func (silentLogger) Errorf(string, ...any) {}
func (silentLogger) Warnf(string, ...any)  {}
func (silentLogger) Debugf(string, ...any) {}

func payWithRetryableHTTP(ctx context.Context, transport http.RoundTripper, key string) error {
	client := retryablehttp.NewClient()
	client.HTTPClient.Transport = transport
	client.Logger = nil
	return post(ctx, client.StandardClient(), key)
}
