package dynamoaudit_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/config"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/audittest"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
)

func serve(t *testing.T, h http.Handler) string {
	t.Helper()
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s.URL
}

// localEnv returns the AWS environment variables for the server at url, omitting any listed in without.
func localEnv(url string, without ...string) map[string]string {
	vars := map[string]string{
		"AWS_ENDPOINT_URL": url, "AWS_REGION": "eu-central-1",
		"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test",
	}
	for _, name := range without {
		delete(vars, name)
	}
	return vars
}

func TestOpenUsesTheEnvironment(t *testing.T) { //nolint:tparallel // sets the environment
	server := awstest.New()
	newTable(t, clientOf(server), dynamoaudit.Config{})
	url := serve(t, server)
	for name, c := range map[string]struct {
		vars map[string]string
		opts []func(*config.LoadOptions) error
	}{
		"all": {localEnv(url), nil},
		"no region": {
			map[string]string{
				"AWS_ENDPOINT_URL_DYNAMODB": url, "AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test",
			}, nil,
		},
		"options": {localEnv("http://127.0.0.1:1"), []func(*config.LoadOptions) error{config.WithBaseEndpoint(url)}},
	} {
		t.Run(name, func(t *testing.T) {
			basetest.SetIsolatedAWSEnv(t, c.vars)
			server.ResetCalls()
			table, err := dynamoaudit.Open(t.Context(), "audit", dynamoaudit.Config{Retention: dynamoaudit.KeepForever},
				c.opts...)
			if err != nil || server.CallCount("") != 1 || server.CallCount("DescribeTable") != 1 {
				t.Fatalf("got %v after %d calls, want nil after one DescribeTable call", err, server.CallCount(""))
			}
			if err := table.Append(t.Context(), audittest.SampleEntries(audittest.NthOperationKey(1), 3)); err != nil {
				t.Fatal(err)
			}
			got, err := audit.History(t.Context(), table, audittest.NthOperationKey(1))
			audittest.WantEntriesInOrder(t, got, err, 3)
			if item, ok := server.Items("audit")[0]["expires_at"]; ok {
				t.Errorf("Open ignored KeepForever: expires_at is %v", item)
			}
		})
	}
}

func TestOpenFailsFastWithActionableError(t *testing.T) { //nolint:tparallel // sets the environment
	server := awstest.New()
	create(t, clientOf(server), "wrong", "", "id", "S")
	url := serve(t, server)
	for name, c := range map[string]struct {
		vars  map[string]string
		table string
		cfg   dynamoaudit.Config
		says  []string
		setup bool // whether the error should wrap ErrMisconfigured
	}{
		"missing table": {
			localEnv(url), "audit",
			dynamoaudit.Config{},
			[]string{"table audit in region eu-central-1", "no such table; create it with Setup"},
			true,
		},
		"wrong table": {
			localEnv(url), "wrong",
			dynamoaudit.Config{},
			[]string{"table wrong in region eu-central-1", "its key is id"},
			true,
		},
		"no credentials": {
			localEnv(url, "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), "audit",
			dynamoaudit.Config{},
			[]string{"table audit", "no credentials", "set AWS_PROFILE"},
			true,
		},
		"no region": {
			localEnv("", "AWS_REGION"), "audit",
			dynamoaudit.Config{},
			[]string{"table audit", "no region", "set AWS_REGION"},
			true,
		},
		"local endpoint without a region": {localEnv(url, "AWS_REGION"), "audit", dynamoaudit.Config{}, []string{
			"table audit in region us-east-1",
		}, true},
		"no profile": {
			map[string]string{"AWS_PROFILE": "nobody"},
			"audit",
			dynamoaudit.Config{},
			[]string{"table audit", "nobody"},
			true,
		},
		"no name": {localEnv(url), "", dynamoaudit.Config{}, []string{"name is empty"}, false},
		"bad settings": {
			localEnv(url), "audit",
			dynamoaudit.Config{Retention: -5},
			[]string{"Retention is -5ns"},
			false,
		},
		"no server": {
			localEnv("http://127.0.0.1:1"), "audit",
			dynamoaudit.Config{},
			[]string{"table audit in region eu-central-1", "refused"},
			false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			basetest.SetIsolatedAWSEnv(t, c.vars)
			_, err := dynamoaudit.Open(t.Context(), c.table, c.cfg)
			for _, part := range c.says {
				if !strings.Contains(fmt.Sprint(err), part) {
					t.Errorf("got %v\nwant it to contain %q", err, part)
				}
			}
			if errors.Is(err, dedupe.ErrMisconfigured) != c.setup {
				t.Errorf("got %v, want errors.Is(err, ErrMisconfigured) = %v", err, c.setup)
			}
		})
	}
}

// A worker should need only write permission on the audit table.
func TestOpenWorksWithoutDescribeTablePermission(t *testing.T) { //nolint:paralleltest // sets the environment
	server := awstest.New()
	newTable(t, clientOf(server), dynamoaudit.Config{})
	server.Inject(awstest.FailBefore("DescribeTable", 400, "AccessDeniedException"))
	basetest.SetIsolatedAWSEnv(t, localEnv(serve(t, server)))
	table, err := dynamoaudit.Open(t.Context(), "audit", dynamoaudit.Config{})
	if err != nil {
		t.Fatal(err)
	}
	if err := table.Append(t.Context(), audittest.SampleEntries(audittest.NthOperationKey(1), 1)); err != nil {
		t.Error(err)
	}
}

// A worker that is shut down during startup must not report a configuration error.
func TestCanceledOpenIsNotReportedAsMisconfigured(t *testing.T) { //nolint:paralleltest // sets the environment
	basetest.SetIsolatedAWSEnv(t, localEnv("http://127.0.0.1:1"))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := dynamoaudit.Open(ctx, "audit", dynamoaudit.Config{})
	if !errors.Is(err, context.Canceled) || errors.Is(err, dedupe.ErrMisconfigured) {
		t.Errorf("got %v, want context.Canceled and not ErrMisconfigured", err)
	}
}
