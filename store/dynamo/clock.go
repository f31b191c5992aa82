package dynamo

import (
	"net/http"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"

	"github.com/claimonce/claimonce/internal/awsclient"
	"github.com/claimonce/claimonce/internal/skew"
)

// clock compares this machine's clock with the Date header of responses.
type clock struct {
	skew.Meter

	dates awsclient.Dates
}

func (c *clock) sample(start, end time.Time, h http.Header) {
	if server, ok := c.dates.Read(h); ok {
		c.Sample(start, end, server, time.Second)
	}
}

func (c *clock) watch(base aws.HTTPClient) aws.HTTPClient { return watcher{c, base} }

type watcher struct {
	clock *clock
	base  aws.HTTPClient
}

// Do implements [aws.HTTPClient].
func (w watcher) Do(r *http.Request) (*http.Response, error) {
	start := time.Now()
	resp, err := w.base.Do(r)
	if err == nil {
		w.clock.sample(start, time.Now(), resp.Header)
	}
	return resp, err
}
