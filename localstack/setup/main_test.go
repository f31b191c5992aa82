package main

import (
	"bytes"
	"context"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
)

const closedPort = "http://127.0.0.1:1"

// This test runs the whole program against a fake AWS server through the real SDK. It sets environment variables, so it
// cannot run in parallel.
func TestRunIsIdempotentAndReportsMismatchedSettings(t *testing.T) {
	basetest.SetIsolatedAWSEnv(t, map[string]string{"AWS_ENDPOINT_URL_SQS": closedPort}) // -endpoint overrides this.
	url := serve(t)

	for _, want := range []string{"created", "up to date"} {
		out, err := setup(t, "-endpoint", url)
		if err != nil {
			t.Fatalf("run: %v", err)
		}
		for _, resource := range []string{
			"dead-letter queue claimonce-refunds-dlq", "queue claimonce-refunds", "table claimonce",
		} {
			if line := resource + ": " + want; !strings.Contains(out, line) {
				t.Errorf("output does not contain %q:\n%s", line, out)
			}
		}
	}

	out, err := setup(t, "-endpoint", url, "-max-receive-count", "7")
	if err == nil || !strings.Contains(err.Error(), "maxReceiveCount is 100, wanted 7") {
		t.Errorf("got error %v, want it to report the maxReceiveCount mismatch", err)
	}
	if !strings.Contains(out, "table claimonce: up to date") {
		t.Errorf("the table was not checked after the queue mismatch:\n%s", out)
	}
}

func TestServiceWithoutAnEmulatorIsRefusedBeforeAnyCall(t *testing.T) {
	type env = map[string]string
	for name, c := range map[string]struct {
		env        env
		args, want string
	}{
		"no endpoint": {want: "no endpoint for SQS"},
		"only SQS":    {env: env{"AWS_ENDPOINT_URL_SQS": closedPort}, want: "no endpoint for DynamoDB"},
		"a topic without SNS": {
			env:  env{"AWS_ENDPOINT_URL_SQS": closedPort, "AWS_ENDPOINT_URL_DYNAMODB": closedPort},
			args: "-topic orders", want: "no endpoint for SNS",
		},
		"endpoints are ignored": {
			env:  env{"AWS_ENDPOINT_URL": closedPort, "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "true"},
			want: "no endpoint for SQS",
		},
		"real AWS endpoint in the environment": {
			env:  env{"AWS_ENDPOINT_URL": closedPort, "AWS_ENDPOINT_URL_DYNAMODB": "https://ddb.eu-west-1.api.aws"},
			want: "belongs to AWS",
		},
		"real AWS endpoint flag": {args: "-endpoint http://SQS.cn-north-1.AmazonAWS.com.cn", want: "belongs to AWS"},
	} {
		t.Run(name, func(t *testing.T) {
			vars := env{"AWS_REGION": "eu-west-1", "AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}
			maps.Copy(vars, c.env)
			basetest.SetIsolatedAWSEnv(t, vars)
			ctx, cancel := context.WithCancel(t.Context())
			cancel() // Any AWS call now fails with a different error before it reaches the network.
			err := run(ctx, strings.Fields(c.args), io.Discard, io.Discard)
			if err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("got error %v, want %q", err, c.want)
			}
		})
	}
}

func TestUnusedServiceNeedsNoEndpoint(t *testing.T) {
	basetest.SetIsolatedAWSEnv(t, map[string]string{"AWS_ENDPOINT_URL_SQS": serve(t)})
	if _, err := setup(t, "-table", ""); err != nil {
		t.Error(err)
	}
}

// Real credentials must never be used, because an endpoint that looks local could be a tunnel to AWS.
func TestProfileEndpointIsUsedButItsCredentialsAreNot(t *testing.T) {
	aws := awstest.New()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if got := r.Header.Get("Authorization"); !strings.Contains(got, "Credential=test/") {
			t.Errorf("got Authorization header %q, want a signature made with the test credentials", got)
		}
		aws.ServeHTTP(w, r)
	}))
	defer server.Close()
	file := filepath.Join(t.TempDir(), "config")
	profile := "[default]\naws_access_key_id = real\naws_secret_access_key = real\nendpoint_url = " + server.URL
	if err := os.WriteFile(file, []byte(profile), 0o600); err != nil {
		t.Fatal(err)
	}
	basetest.SetIsolatedAWSEnv(t, map[string]string{"AWS_CONFIG_FILE": file})
	if _, err := setup(t); err != nil {
		t.Error(err)
	}
}

func setup(t *testing.T, args ...string) (string, error) {
	t.Helper()
	var out, problems bytes.Buffer
	err := run(t.Context(), args, &out, &problems)
	return out.String(), err
}

func serve(t *testing.T) string {
	t.Helper()
	listener, err := awstest.New().Listen("127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := listener.Close(); err != nil {
			t.Errorf("closing the server: %v", err)
		}
	})
	return listener.URL()
}

func TestErrorExplainsThatServerLacksDynamoDB(t *testing.T) {
	basetest.SetIsolatedAWSEnv(t, nil)
	aws := awstest.New()
	aws.Inject(awstest.FailBefore("", http.StatusNotImplemented, "InternalFailure"))
	server := httptest.NewServer(aws)
	defer server.Close()

	_, err := setup(t, "-endpoint", server.URL, "-queue", "")
	if err == nil || !strings.Contains(err.Error(), "this server has no DynamoDB") {
		t.Errorf("got error %v, want it to say that DynamoDB is missing", err)
	}
}
