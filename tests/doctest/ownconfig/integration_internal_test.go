//go:build integration

package ownconfig

import (
	"net/http"
	"net/url"
	"os"
	"strings"
	"testing"
)

func TestIntegrationJobRunsOnceOnAnExistingTable(t *testing.T) {
	t.Parallel()
	queues, tables := os.Getenv("CLAIMONCE_SQS_ENDPOINT"), os.Getenv("CLAIMONCE_DYNAMO_ENDPOINT")
	tablesURL, err := url.Parse(tables)
	if err != nil || queues == "" || tables == "" {
		t.Fatal("set CLAIMONCE_SQS_ENDPOINT and CLAIMONCE_DYNAMO_ENDPOINT, for example to http://127.0.0.1:4566")
	}
	wantJobRunOnce(t, testConfig(dynamoRouter{tablesURL.Host}, queues))
}

// A dynamoRouter lets one aws.Config reach two servers, because some emulators support only DynamoDB.
type dynamoRouter struct{ host string }

func (d dynamoRouter) Do(r *http.Request) (*http.Response, error) {
	if strings.HasPrefix(r.Header.Get("X-Amz-Target"), "DynamoDB") {
		r = r.Clone(r.Context())
		r.URL.Host = d.host
	}
	return http.DefaultClient.Do(r)
}
