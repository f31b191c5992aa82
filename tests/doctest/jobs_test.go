package doctest_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
)

// This file tests the status check in docs/jobs.md. That guide's worker is in package firstjob.

func sendAndCheckStatus(client *http.Client, req *http.Request) error {
	resp, err := client.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	if resp.StatusCode/100 != 2 {
		return fmt.Errorf("the mail server responded with %s", resp.Status)
	}
	return nil
}

func TestJobThatChecksTheStatusIsRetried(t *testing.T) {
	t.Parallel()
	server, requests := serveBank(t, paysAndFailsOnce)
	job := consumer.Job(func(ctx context.Context, _ Refund) error {
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, server.URL+"/refunds", http.NoBody)
		if err != nil {
			return err
		}
		return sendAndCheckStatus(provider.NewHTTPClient(), req)
	})
	cfg := consumer.Config{Operation: "mail", Handler: job, Recovery: dedupe.AtLeastOnce()}
	if got := consumertest.New(t).Run(cfg, refundMessage); got != consumertest.Completed || requests.Load() != 2 {
		t.Errorf("got %s after %d requests, want completed after 2", got, requests.Load())
	}
}
