package sqs_test

import (
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/service/sqs"

	adapter "github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/queue"
)

const goodURL = "http://aws.invalid/000000000000/work"

func clientFor(o sqs.Options) *sqs.Client {
	if o.HTTPClient == nil {
		o.HTTPClient = awstest.New().Client()
	}
	return sqs.New(o)
}

func TestInvalidConfigIsRejectedWithAdvice(t *testing.T) {
	t.Parallel()
	fake := aws.String("http://aws.invalid")
	for name, c := range map[string]struct {
		options sqs.Options
		url     string
		cfg     adapter.Config
		want    []string
	}{
		"name instead of URL": {url: "work", want: []string{`"work" is not a valid queue URL`}},
		"no URL": {url: "", want: []string{
			"sqs: configuration", "not a valid queue URL", "should look like https://",
		}},
		"trailing slash": {url: "http://aws.invalid/000000000000/", want: []string{"not a valid queue URL"}},
		"standard queue with FIFO dead-letter queue": {
			cfg:  adapter.Config{DeadLetterURL: goodURL + "-dead.fifo"},
			want: []string{"DeadLetterURL", "use a standard queue"},
		},
		"FIFO queue with standard dead-letter queue": {
			url: goodURL + ".fifo", cfg: adapter.Config{DeadLetterURL: goodURL + "-dead"},
			want: []string{"DeadLetterURL", "use a FIFO queue"},
		},
		"queue is its own dead-letter queue": {
			cfg: adapter.Config{DeadLetterURL: goodURL}, want: []string{"DeadLetterURL is the queue itself"},
		},
		"visibility timeout too short": {
			cfg:  adapter.Config{VisibilityTimeout: 2 * time.Second},
			want: []string{"VisibilityTimeout is 2s", "from 3s to 12h"},
		},
		"visibility timeout too long": {
			cfg:  adapter.Config{VisibilityTimeout: 12*time.Hour + time.Second},
			want: []string{"VisibilityTimeout is 12h0m1s"},
		},
		"fractional visibility timeout": {
			cfg:  adapter.Config{VisibilityTimeout: 3500 * time.Millisecond},
			want: []string{"VisibilityTimeout is 3.5s", "whole seconds"},
		},
		"wait time too long": {
			cfg: adapter.Config{WaitTime: 21 * time.Second}, want: []string{"WaitTime is 21s", "up to 20s"},
		},
		"fractional wait time": {
			cfg: adapter.Config{WaitTime: 1500 * time.Millisecond}, want: []string{"WaitTime is 1.5s", "whole seconds"},
		},
		"negative wait time": {cfg: adapter.Config{WaitTime: -time.Second}, want: []string{"WaitTime is -1s"}},
		"envelope":           {cfg: adapter.Config{Envelope: 4}, want: []string{"sqs.SNS"}},
		"region mismatch": {
			options: sqs.Options{Region: "us-east-1"}, url: "https://sqs.eu-west-1.amazonaws.com/123456789012/refunds",
			want: []string{"refunds", "in region eu-west-1", "us-east-1", "AWS_REGION"},
		},
		"no region": {
			options: sqs.Options{Region: " "}, url: "https://sqs.cn-north-1.amazonaws.com.cn/123456789012/refunds",
			want: []string{"refunds", "cn-north-1", "AWS_REGION"},
		},
		"queue in a China region": {
			options: sqs.Options{Region: "us-east-1"},
			url:     "https://sqs.cn-north-1.amazonaws.com.cn/123456789012/refunds",
			want:    []string{"in region cn-north-1"},
		},
		"no region with an endpoint": {
			options: sqs.Options{Region: " ", BaseEndpoint: fake}, want: []string{"no region", "AWS_REGION"},
		},
		"HTTP timeout": {
			options: sqs.Options{Region: "eu-west-1", HTTPClient: &http.Client{Timeout: 20 * time.Second}},
			want:    []string{"after 20s", "waits 20s", "lower WaitTime"},
		},
		"HTTP timeout of the SDK's client": {
			options: sqs.Options{
				Region: "eu-west-1", HTTPClient: awshttp.NewBuildableClient().WithTimeout(5 * time.Second),
			},
			want: []string{"after 5s", "waits 20s"},
		},
		"multiple problems": {
			url: goodURL + ".fifo",
			cfg: adapter.Config{
				DeadLetterURL: goodURL, VisibilityTimeout: -1, WaitTime: time.Hour,
			},
			want: []string{"FIFO", "VisibilityTimeout", "WaitTime"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := c.url
			if url == "" && name != "no URL" {
				url = goodURL
			}
			if c.options.Region == "" {
				c.options.Region, c.options.BaseEndpoint = "eu-west-1", fake
			}
			c.options.Region = strings.TrimSpace(c.options.Region)
			s, err := adapter.New(clientFor(c.options), url, c.cfg)
			if s != nil || !errors.Is(err, queue.ErrMisconfigured) {
				t.Fatalf("got %v, %v, want no source and an error that wraps ErrMisconfigured", s, err)
			}
			for _, w := range c.want {
				if !strings.Contains(err.Error(), w) {
					t.Errorf("got %q, want it to contain %q", err, w)
				}
			}
		})
	}
}

func TestHTTPTimeoutsShorterThanPollAreReported(t *testing.T) {
	t.Parallel()
	const short = 5 * time.Second
	sdk := awshttp.NewBuildableClient()
	tuned := sdk.WithTransportOptions(func(tr *http.Transport) { tr.ResponseHeaderTimeout = short })
	for name, c := range map[string]struct {
		client sqs.HTTPClient
		want   []string
	}{
		"net/http": {
			&http.Client{Timeout: short, Transport: &http.Transport{ResponseHeaderTimeout: short}},
			[]string{"Timeout", "ResponseHeaderTimeout"},
		},
		"the SDK's transport":    {tuned.WithTimeout(time.Minute), []string{"ResponseHeaderTimeout"}},
		"the SDK's read timeout": {sdk.WithReadTimeout(short), []string{"ReadTimeout"}},
		"embedded":               {struct{ *awshttp.BuildableClient }{tuned}, []string{"ResponseHeaderTimeout"}},
		"harmless timeouts": {client: &http.Client{Transport: &http.Transport{
			TLSHandshakeTimeout: short, IdleConnTimeout: short, ResponseHeaderTimeout: 21 * time.Second,
		}}},
	} {
		client := clientFor(sqs.Options{Region: "eu-west-1", HTTPClient: c.client})
		_, err := adapter.New(client, goodURL, adapter.Config{})
		if errors.Is(err, queue.ErrMisconfigured) != (c.want != nil) {
			t.Errorf("%s: got %v, want problems with %v", name, err, c.want)
			continue
		}
		for _, setting := range c.want {
			if !strings.Contains(err.Error(), "client's "+setting) {
				t.Errorf("%s: got %q, want it to name %s", name, err, setting)
			}
		}
		if _, err := adapter.New(client, goodURL, adapter.Config{WaitTime: time.Second}); err != nil {
			t.Errorf("%s: got %v with a short poll, want no error", name, err)
		}
	}
}

func TestNilClientIsRejected(t *testing.T) {
	t.Parallel()
	if _, err := adapter.New(nil, goodURL, adapter.Config{WaitTime: -1}); err == nil ||
		!strings.Contains(err.Error(), "client is nil") || !strings.Contains(err.Error(), "WaitTime") {
		t.Errorf("got %v, want both problems", err)
	}
}

func TestConfigBoundaryValuesAreAccepted(t *testing.T) {
	t.Parallel()
	client := clientFor(sqs.Options{Region: "eu-west-1", BaseEndpoint: aws.String("http://aws.invalid")})
	for _, cfg := range []adapter.Config{
		{},
		{VisibilityTimeout: 3 * time.Second, WaitTime: time.Second},
		{VisibilityTimeout: 12 * time.Hour, WaitTime: 20 * time.Second},
	} {
		if _, err := adapter.New(client, goodURL, cfg); err != nil {
			t.Errorf("%+v: %v", cfg, err)
		}
	}
	aws1 := clientFor(sqs.Options{Region: "eu-west-1"})
	for _, url := range []string{
		"https://sqs.eu-west-1.amazonaws.com/123456789012/refunds",
		"https://vpce-1.sqs.eu-west-1.vpce.amazonaws.com/123456789012/refunds",
	} {
		if _, err := adapter.New(aws1, url, adapter.Config{}); err != nil {
			t.Errorf("%s: %v", url, err)
		}
	}
	slow := clientFor(sqs.Options{Region: "eu-west-1", HTTPClient: &http.Client{Timeout: 21 * time.Second}})
	if _, err := adapter.New(slow, goodURL, adapter.Config{}); err != nil {
		t.Error(err)
	}
	// A client with a custom endpoint sends all requests there, so the region in the queue URL does not matter.
	_, err := adapter.New(client, "https://sqs.us-west-2.amazonaws.com/123456789012/refunds", adapter.Config{})
	if err != nil {
		t.Error(err)
	}
}

// countingClient is an HTTP client that counts its requests.
type countingClient struct {
	*http.Client

	n int
}

func (c *countingClient) Do(r *http.Request) (*http.Response, error) {
	c.n++
	return c.Client.Do(r)
}

func TestNewDoesNotModifyClient(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	doer := &countingClient{Client: server.Client()}
	client := clientFor(sqs.Options{
		Region: "eu-west-1", BaseEndpoint: aws.String("http://aws.invalid"), HTTPClient: doer, RetryMaxAttempts: 7,
	})
	before := client.Options()
	if _, err := adapter.New(client, goodURL, adapter.Config{}); err != nil {
		t.Fatal(err)
	}
	after := client.Options()
	if after.HTTPClient != doer || after.RetryMaxAttempts != 7 ||
		after.Retryer != before.Retryer || len(after.APIOptions) != len(before.APIOptions) {
		t.Errorf("got %+v, want the options unchanged: %+v", after, before)
	}
	if doer.n != 0 {
		t.Errorf("New made %d calls, want none", doer.n)
	}
}

func TestRegionMismatchIsRejectedForEveryURLFormat(t *testing.T) {
	t.Parallel()
	client := sqs.New(sqs.Options{Region: "us-west-2"})
	for host, region := range map[string]string{
		"sqs.eu-west-1.amazonaws.com":                "eu-west-1",
		"SQS.EU-WEST-1.amazonaws.com":                "eu-west-1",
		"eu-west-1.queue.amazonaws.com":              "eu-west-1",
		"queue.amazonaws.com":                        "us-east-1",
		"sqs-fips.us-east-2.amazonaws.com":           "us-east-2",
		"sqs.eu-west-1.api.aws":                      "eu-west-1",
		"vpce-1a2b.sqs.eu-west-1.vpce.amazonaws.com": "eu-west-1",
		"sqs.eusc-de-east-1.amazonaws.eu":            "eusc-de-east-1",
		"sqs.us-iso-east-1.c2s.ic.gov":               "us-iso-east-1",
		"sqs.eu-west-1.amazonaws.com:443":            "eu-west-1",
		"sqs.eu-west-1.emulator.test:4566":           "",
		"queue.emulator.test/eu-west-1":              "",
		"sqs.us-west-2.vpce.amazonaws.com":           "",
		"sqs.eu-west-1.localhost.localstack.cloud":   "",
		"emulator.eu-west-1.elb.amazonaws.com":       "",
	} {
		_, err := adapter.New(client, "https://"+host+"/123456789012/refunds", adapter.Config{})
		if region != "" {
			wantError(t, err, true, "in region "+region, "us-west-2")
		} else if err != nil {
			t.Errorf("%s: got %v, want no error", host, err)
		}
	}
}

func TestAdoptRejectsAnotherAccountsQueueInEveryPartition(t *testing.T) {
	t.Parallel()
	for region, domain := range map[string]string{"eu-west-1": "amazonaws.com", "eusc-de-east-1": "amazonaws.eu"} {
		client := sqs.New(sqs.Options{
			Region: region, BaseEndpoint: new("http://sqs.invalid"), HTTPClient: awstest.New().Client(),
		})
		s, err := adapter.New(client, "https://sqs."+region+"."+domain+"/111111111111/refunds", adapter.Config{})
		basetest.Must(t, err)
		_, err = s.Adopt(t.Context(), "arn:aws:sqs:"+region+":222222222222:refunds", nil)
		wantError(t, err, true, "the messages come from")
		_, err = s.Adopt(t.Context(), "arn:aws:sqs:"+region+":111111111111:refunds", nil)
		basetest.Must(t, errors.Join(err, s.Close(t.Context())))
	}
}
