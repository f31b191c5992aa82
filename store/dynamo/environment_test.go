package dynamo_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

func serve(t *testing.T, h http.Handler) string {
	t.Helper()
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return s.URL
}

func local(url string) map[string]string {
	return map[string]string{
		"AWS_ENDPOINT_URL": url, "AWS_REGION": "eu-central-1",
		"AWS_ACCESS_KEY_ID": "test", "AWS_SECRET_ACCESS_KEY": "test",
	}
}

func TestTableUsesTheEnvironment(t *testing.T) { //nolint:tparallel // sets the environment
	server := awstest.New()
	basetest.SetAWSEnv(t, local(serve(t, server)))
	if _, err := dynamo.Setup(t.Context(), clientOf(server), "records"); err != nil {
		t.Fatal(err)
	}
	server.ResetCalls()
	s := dynamo.Table("records")
	if got := server.Count(""); got != 0 || s.String() != "DynamoDB table records" {
		t.Errorf("%v made %d requests, want none before it is used", s, got)
	}
	want(t, newLedger(t, s, dedupe.Config{}), keyOf(t), `{}`, dedupe.OutcomeClaimed)
	want(t, newLedger(t, s, dedupe.Config{}), keyOf(t), `{}`, dedupe.OutcomeBusy)
	if _, ok := s.ClockSkew(); !ok {
		t.Error("the clock was not compared")
	}
}

func TestDDB22_OpenFailsFastAndSaysWhatToDo(t *testing.T) { //nolint:tparallel // sets the environment
	server := awstest.New()
	table{key: "pk"}.make(t, clientOf(server), "wrong")
	denied := awstest.New()
	denied.Inject(awstest.FailBefore("", 400, "AccessDeniedException"))
	url, refusing := serve(t, server), serve(t, denied)
	without := func(names ...string) map[string]string {
		vars := local(url)
		for _, n := range names {
			delete(vars, n)
		}
		return vars
	}
	for name, c := range map[string]struct {
		vars  map[string]string
		table string
		says  []string
	}{
		"missing table": {local(url), "records", []string{
			"table records in region eu-central-1", "there is no such table", "claimonce table create --table records",
		}},
		"wrong table": {local(url), "wrong", []string{"table wrong in region eu-central-1", "its key is pk"}},
		"access denied": {
			local(refusing), "records",
			[]string{"table records in region eu-central-1", "lack a permission", "DescribeTable"},
		},
		"no credentials": {without("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), "records", []string{
			"table records", "region eu-central-1", "no credentials: set AWS_PROFILE",
		}},
		"no region": {
			without("AWS_REGION", "AWS_ENDPOINT_URL"), "records",
			[]string{"table records", "no region: set AWS_REGION"},
		},
		"no profile": {map[string]string{"AWS_PROFILE": "nobody"}, "records", []string{"table records", "nobody"}},
		"no name":    {local(url), "", []string{"no name"}},
		"no server": {
			local("http://127.0.0.1:1"), "records", []string{"table records in region eu-central-1", "refused"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			basetest.SetAWSEnv(t, c.vars)
			err := dynamo.Table(c.table).Check(t.Context())
			for _, part := range c.says {
				if err == nil || !strings.Contains(err.Error(), part) {
					t.Errorf("got %v\nwant it to say %q", err, part)
				}
			}
			if person := name != "no server"; errors.Is(err, store.ErrSetup) != person {
				t.Errorf("got %v\nwant ErrSetup: %t, since a program waits for the rest to come back", err, person)
			}
		})
	}
}

// A worker that is told to stop while it starts has no fault of its set-up.
func TestTableThatIsCancelledDoesNotBlameTheCredentials(t *testing.T) {
	t.Setenv("AWS_ACCESS_KEY_ID", "test")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "test")
	t.Setenv("AWS_REGION", "us-east-1")
	t.Setenv("AWS_ENDPOINT_URL", "http://127.0.0.1:1")
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := dynamo.Table("records").Check(ctx)
	if !errors.Is(err, context.Canceled) || errors.Is(err, store.ErrSetup) ||
		strings.Contains(err.Error(), "credentials") {
		t.Errorf("got %v, want the context's end and nothing else", err)
	}
}
