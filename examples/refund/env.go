package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe/provider"
)

// configFromEnv returns the configuration that the environment asks for:
//
//	BANK_URL          the base URL of the bank's API
//	MAX_SEARCH_LAG    how far the bank's search can lag; an hour by default, so ask your bank before you lower it
//	LEDGER_TABLE      optional: a DynamoDB table whose partition key is the string "id"
//	NOTICE_QUEUE_URL  required with LEDGER_TABLE: the SQS queue from which another worker notifies customers
func configFromEnv(ctx context.Context) (consumer.Config, error) {
	b := bank{url: strings.TrimRight(os.Getenv("BANK_URL"), "/"), send: provider.NewHTTPClient().Do}
	if !isBaseURL(b.url) { // Otherwise every refund would fail with an error that leaves its outcome unknown.
		return consumer.Config{}, errors.New("set BANK_URL to a URL such as https://api.bank.example/v1")
	}
	cfg := config(b)
	switch table, notices := os.Getenv("LEDGER_TABLE"), os.Getenv("NOTICE_QUEUE_URL"); {
	case table != "" && notices != "":
		addRow, err := dynamoLedger(ctx, table)
		if err != nil {
			return consumer.Config{}, err
		}
		cfg = configWithLedger(b, addRow, notices)
	case table != "" || notices != "":
		return consumer.Config{}, errors.New("set both LEDGER_TABLE and NOTICE_QUEUE_URL, or neither")
	}
	if text := os.Getenv("MAX_SEARCH_LAG"); text != "" {
		lag, err := time.ParseDuration(text)
		if err != nil {
			return consumer.Config{}, fmt.Errorf("set MAX_SEARCH_LAG to a duration such as 30m: %w", err)
		}
		cfg.Recovery = cfg.Recovery.WithMaxSearchLag(lag)
	}
	return cfg, nil
}

// isBaseURL reports whether appending a path to text yields an HTTP URL.
func isBaseURL(text string) bool {
	u, err := url.Parse(text)
	return err == nil && (u.Scheme == "https" || u.Scheme == "http") && u.Hostname() != "" &&
		!strings.ContainsAny(text, "?# ")
}
