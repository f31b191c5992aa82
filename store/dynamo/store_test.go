package dynamo_test

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/testsetup"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/storetest"
)

func clientOf(server *awstest.Server) *dynamodb.Client { return clientWith(server.Client()) }

func clientWith(h aws.HTTPClient) *dynamodb.Client {
	return dynamodb.NewFromConfig(aws.Config{
		Region: "eu-central-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: h, BaseEndpoint: aws.String("http://dynamodb.invalid"),
	})
}

func TestStoreOnDynamoDB(t *testing.T) {
	t.Parallel()
	runChecks(t, clientOf(awstest.New()), nil)
}

// This test runs the DynamoDB-specific checks against a server that omits the item from failed condition errors, which
// forces the store to fall back to a read.
func TestStoreWorksWhenConflictsOmitItem(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	h.store = h.withoutConflictItems(t)
	for name, check := range checks() {
		t.Run(name, func(t *testing.T) { check(t, h.env) })
	}
}

// The user's HTTP client must be able to read a request body to EOF even after closing it; see package awsclient. The
// store must also respect the retry limit of the user's client.
func TestCustomClientIsWrappedAndKeepsItsRetryLimit(t *testing.T) {
	t.Parallel()
	calls, server := 0, awstest.New()
	client := dynamodb.New(clientWith(httpFunc(func(r *http.Request) (*http.Response, error) {
		calls++
		resp, err := server.Client().Do(r)
		_ = r.Body.Close()
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			t.Errorf("reading the closed request body: %v", err)
		}
		return resp, err
	})).Options(), func(o *dynamodb.Options) { o.RetryMaxAttempts = 1 })
	s, err := newStore(t, client, "records", dynamo.Config{})
	if err != nil {
		t.Fatal(err)
	}
	server.Inject(awstest.FailBefore("", 500, "InternalServerError"))
	if _, err := s.Load(t.Context(), keyOf(t)); err == nil || calls != 1 {
		t.Errorf("got %v after %d calls, want an error after one", err, calls)
	}
}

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
	basetest.SetIsolatedAWSEnv(t, local(serve(t, server)))
	if _, err := dynamo.Setup(t.Context(), clientOf(server), "records"); err != nil {
		t.Fatal(err)
	}
	server.ResetCalls()
	s := dynamo.Table("records")
	if got := server.CallCount(""); got != 0 || s.String() != "DynamoDB table records" {
		t.Errorf("%v made %d requests, want none before it is used", s, got)
	}
	wantClaim(t, newDedupeClient(t, s, dedupe.Config{}), keyOf(t), `{}`, outcome.Claimed)
	wantClaim(t, newDedupeClient(t, s, dedupe.Config{}), keyOf(t), `{}`, outcome.InProgress)
	if _, ok := s.Describe().ClockSkew(); !ok {
		t.Error("clock skew was not measured")
	}
}

func TestCheckFailsFastWithActionableErrors(t *testing.T) { //nolint:tparallel // sets the environment
	server := awstest.New()
	table{key: "co_key"}.make(t, clientOf(server), "wrong")
	denied := awstest.New()
	denied.Inject(awstest.FailBefore("", 400, "AccessDeniedException"))
	url, rejecting := serve(t, server), serve(t, denied)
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
		"wrong table": {local(url), "wrong", []string{"table wrong in region eu-central-1", "key co_key clashes"}},
		"access denied": {
			local(rejecting), "records",
			[]string{"table records in region eu-central-1", "lack a permission", "DescribeTable"},
		},
		"no credentials": {without("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"), "records", []string{
			"table records", "region eu-central-1", "no credentials", "set AWS_PROFILE",
		}},
		"no region": {
			without("AWS_REGION", "AWS_ENDPOINT_URL"), "records",
			[]string{"table records", "no region", "set AWS_REGION"},
		},
		"no profile": {map[string]string{"AWS_PROFILE": "nobody"}, "records", []string{"table records", "nobody"}},
		"no name":    {local(url), "", []string{"name is empty"}},
		"no server": {
			local("http://127.0.0.1:1"), "records", []string{"table records in region eu-central-1", "refused"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			basetest.SetIsolatedAWSEnv(t, c.vars)
			err := dynamo.Table(c.table).Check(t.Context())
			for _, part := range c.says {
				if err == nil || !strings.Contains(err.Error(), part) {
					t.Errorf("got %v\nwant it to contain %q", err, part)
				}
			}
			if operator := name != "no server"; errors.Is(err, store.ErrMisconfigured) != operator {
				t.Errorf("got %v\nwant ErrMisconfigured: %t (other errors are treated as transient)",
					err, operator)
			}
		})
	}
}

// A shutdown during startup must not be reported as a misconfiguration.
func TestCanceledCheckIsNotReportedAsCredentialsError(t *testing.T) {
	basetest.SetIsolatedAWSEnv(t, local("http://127.0.0.1:1"))
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	err := dynamo.Table("records").Check(ctx)
	if !errors.Is(err, context.Canceled) || errors.Is(err, store.ErrMisconfigured) ||
		strings.Contains(err.Error(), "credentials") {
		t.Errorf("got %v, want only context.Canceled", err)
	}
}

// opener returns a function that opens a new store on each call, to simulate separate workers.
func (e env) opener(t *testing.T, cfg dynamo.Config) func() (store.Store, error) {
	t.Helper()
	return func() (store.Store, error) { return newStore(t, e.client, e.table, cfg) }
}

// The server's eventually consistent reads lag far enough behind writes that the test fails if the store relies on one.
func TestStoreConformance(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	runConformance(t, dynamo.Config{})
}

func runConformance(t *testing.T, cfg dynamo.Config) {
	t.Helper()
	server := awstest.New()
	server.SetReadLag(300 * time.Millisecond)
	e := newEnv(t, clientOf(server))
	storetest.Run(t, storetest.Harness{Open: e.opener(t, cfg)})
}

var errPlain = errors.New("provider unreachable")

// Abandoning a claim costs one extra request if the claim was written. Otherwise it costs two, because the first only
// reveals what is stored.
func TestAbandonedClaimCostsAtMostTwoExtraRequests(t *testing.T) {
	t.Parallel()
	failing := func(f awstest.Fault) func(*testing.T, harness, int) {
		return func(t *testing.T, h harness, more int) {
			t.Helper()
			const tries = 3 * 3 // three client attempts, each with three SDK attempts
			client := newDedupeClient(t, h.store, dedupe.Config{})
			other := store.Key{Operation: "refund", ID: "other"}
			wantClaim(t, client, other, `{}`, outcome.Claimed)
			// This conflict teaches the store that the server includes the item in failed condition errors.
			wantClaim(t, client, other, `{}`, outcome.InProgress)
			f.Times = tries
			h.server.Inject(f)
			h.wantRequests(t, "abandoned claim", tries+more, func() {
				if _, err := dedupetest.EngineOf(client).Claim(t.Context(),
					request(t, client, keyOf(t), `{}`)); err == nil {
					t.Error("the claim succeeded, want an error")
				}
			})
			if got := h.load(t, keyOf(t)); got.State != store.StateRetryable || got.Retry.Attempt != 0 {
				t.Errorf("got state %v with %d attempts, want retryable with 0", got.State, got.Retry.Attempt)
			}
			wantClaim(t, client, keyOf(t), `{}`, outcome.Claimed)
		}
	}
	for name, c := range map[string]struct {
		run  func(*testing.T, harness, int)
		more int
	}{
		"claim was written":     {failing(awstest.DropResponse("PutItem")), 1},
		"claim was not written": {failing(awstest.FailBefore("PutItem", 500, "InternalServerError")), 2},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { c.run(t, newHarness(t), c.more) })
		})
	}
}

// In ExampleTx, the conditional write of the ledger entry rejects a duplicate even after its record has expired.
func TestOldDuplicateIsRejected(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const window = 24 * time.Hour
		client := clientOf(awstest.New())
		_, setupErr := dynamo.Setup(t.Context(), client, "records")
		records, err := dynamo.New(client, "records", dynamo.Config{})
		if err := errors.Join(setupErr, err,
			testsetup.CreateApplicationTable(t.Context(), client, "books")); err != nil {
			t.Fatal(err)
		}
		deduper, err := dedupe.NewClient(records, dedupe.Config{Transactional: true, Window: window})
		if err != nil {
			t.Fatal(err)
		}
		key := dedupe.Key{Operation: "book", ID: "entry-1"}
		do := func() (dedupe.Reply[string], error) {
			return dedupe.Do(t.Context(), deduper, key, []byte("{}"), dedupe.AtLeastOnce(),
				func(_ context.Context, op *dedupe.Operation) (string, error) { return book(op, "acc-1", "12.50") })
		}
		if _, err := do(); err != nil {
			t.Fatal(err)
		}
		if within, err := do(); err != nil || !within.Skipped {
			t.Errorf("duplicate within the window: got error %v, Skipped = %v; want it skipped", err, within.Skipped)
		}
		time.Sleep(2 * window)
		if got, err := do(); !errors.Is(err, dedupe.ErrOutcomeUnknown) { // ErrFailed would allow a new order.
			t.Errorf("the old duplicate got %+v, %v; want it left to an operator", got, err)
		}
		out, err := client.GetItem(t.Context(), &dynamodb.GetItemInput{
			TableName: aws.String("books"),
			Key:       map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: "account#acc-1"}},
		})
		if err != nil {
			t.Fatal(err)
		}
		if n, ok := out.Item["balance"].(*types.AttributeValueMemberN); !ok || n.Value != "12.5" {
			t.Errorf("the balance is %+v, want 12.5 from a single entry", out.Item["balance"])
		}
	})
}
