//go:build long

package e2e_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	auditdynamo "github.com/claimonce/claimonce/ops/audit/dynamo"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/s3blob"
)

// issuer returns the address of a service for credentials that always answers with a status, or is down if that is 0.
func issuer(t *testing.T, status int) string {
	t.Helper()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(status)
	}))
	t.Cleanup(server.Close)
	if status == 0 {
		server.Close()
	}
	return server.URL
}

func TestOnlyMissingOrRefusedCredentialsEndAStart(t *testing.T) {
	const container, instance = "AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_EC2_METADATA_SERVICE_ENDPOINT"
	for name, c := range map[string]struct {
		service string
		status  int
		ends    bool
	}{
		"the service fails":         {container, http.StatusServiceUnavailable, false},
		"the service throttles":     {container, http.StatusTooManyRequests, false},
		"the service is not up yet": {container, 0, false},
		"the service refuses":       {container, http.StatusForbidden, true},
		"a machine outside AWS":     {instance, 0, true},
	} {
		t.Run(name, func(t *testing.T) {
			basetest.SetAWSEnv(t, map[string]string{
				"AWS_REGION": "eu-west-1", "AWS_EC2_METADATA_DISABLED": "false", c.service: issuer(t, c.status),
			})
			for part, check := range map[string]func(context.Context) error{
				"queue":  sqs.Queue("https://sqs.eu-west-1.amazonaws.com/123456789012/refunds").Check,
				"table":  dynamo.Table("claimonce").Check,
				"bucket": s3blob.Bucket("results", s3blob.Config{}).CheckSetup,
				"trail": func(ctx context.Context) error {
					_, err := auditdynamo.Open(ctx, "claimonce-audit", auditdynamo.Config{})
					return err
				},
			} {
				t.Run(part, func(t *testing.T) {
					t.Parallel() // The SDK waits between its tries.
					if err := check(t.Context()); errors.Is(err, dedupe.ErrSetup) != c.ends {
						t.Errorf("got %v; want ErrSetup: %v", err, c.ends)
					}
				})
			}
		})
	}
}
