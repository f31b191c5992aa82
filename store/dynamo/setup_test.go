package dynamo_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
)

// table defines a test table, which may be deliberately misconfigured.
type table struct {
	key        string // name of the partition key, which has type S
	index      string // the attention index's keys, as "name type name type", or "" for no index
	projection types.ProjectionType
	ttl        string // TTL attribute, or "" to leave TTL disabled
}

func (d table) make(t *testing.T, client *dynamodb.Client, name string) {
	t.Helper()
	in := &dynamodb.CreateTableInput{
		TableName: &name, BillingMode: types.BillingModePayPerRequest,
		AttributeDefinitions: []types.AttributeDefinition{
			{AttributeName: &d.key, AttributeType: types.ScalarAttributeTypeS},
		},
		KeySchema: []types.KeySchemaElement{{AttributeName: &d.key, KeyType: types.KeyTypeHash}},
	}
	if d.index != "" {
		f := strings.Fields(d.index)
		for i := 0; i < len(f); i += 2 {
			in.AttributeDefinitions = append(in.AttributeDefinitions, types.AttributeDefinition{
				AttributeName: &f[i], AttributeType: types.ScalarAttributeType(f[i+1]),
			})
		}
		index := types.GlobalSecondaryIndex{
			IndexName: aws.String("attention"), Projection: &types.Projection{ProjectionType: d.projection},
			KeySchema: []types.KeySchemaElement{{AttributeName: &f[0], KeyType: types.KeyTypeHash}},
		}
		if len(f) > 2 {
			index.KeySchema = append(index.KeySchema,
				types.KeySchemaElement{AttributeName: &f[2], KeyType: types.KeyTypeRange})
		}
		in.GlobalSecondaryIndexes = []types.GlobalSecondaryIndex{index}
	}
	if _, err := client.CreateTable(t.Context(), in); err != nil {
		t.Fatal(err)
	}
	if d.ttl == "" {
		return
	}
	if _, err := client.UpdateTimeToLive(t.Context(), &dynamodb.UpdateTimeToLiveInput{
		TableName:               &name,
		TimeToLiveSpecification: &types.TimeToLiveSpecification{AttributeName: &d.ttl, Enabled: aws.Bool(true)},
	}); err != nil {
		t.Fatal(err)
	}
}

const goodIndex = "attention_shard S attention_at N"

func TestCheckReportsAllTableProblemsAtOnce(t *testing.T) {
	t.Parallel()
	good := table{key: "id", index: goodIndex, projection: types.ProjectionTypeKeysOnly, ttl: "expires_at"}
	for name, c := range map[string]struct {
		change func(*table)
		want   []string
	}{
		"valid":             {func(*table) {}, nil},
		"reserved key name": {func(d *table) { d.key = "co_tenant" }, []string{"the table's key co_tenant clashes"}},
		"no index":          {func(d *table) { d.index = "" }, []string{"has no index", "claimonce table create"}},
		"index without sort key": {
			func(d *table) { d.index = "attention_shard S" },
			[]string{"the keys of index attention are attention_shard (S, HASH), not"},
		},
		"wrong index key type": {
			func(d *table) { d.index = "attention_shard N attention_at N" }, []string{"attention_shard (N, HASH)"},
		},
		"projection": {
			func(d *table) { d.projection = types.ProjectionTypeAll }, []string{"is ALL, not KEYS_ONLY"},
		},
		"TTL off": {func(d *table) { d.ttl = "" }, nil},
		"TTL on a reserved attribute": {
			func(d *table) { d.ttl = "co_ended_at" }, []string{"TTL is enabled on the attribute co_ended_at"},
		},
		"multiple problems": {
			func(d *table) {
				*d = table{key: "co_key", index: "x S", projection: types.ProjectionTypeAll, ttl: "co_fence"}
			},
			[]string{
				"the table's key co_key", "the keys of index", "is ALL", "TTL is enabled on",
			},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			client := clientOf(awstest.New())
			d := good
			c.change(&d)
			d.make(t, client, "records")
			s, err := dynamo.New(client, "records", dynamo.Config{})
			if err != nil {
				t.Fatal(err)
			}
			err = s.Check(t.Context())
			if (err != nil) != (len(c.want) > 0) {
				t.Fatalf("got %v, want %q", err, c.want)
			}
			for _, part := range c.want {
				if !strings.Contains(err.Error(), part) {
					t.Errorf("got %v\nwant it to contain %q", err, part)
				}
			}
			if errors.Is(err, store.ErrNoIndex) != (name == "no index") {
				t.Errorf("got %v, want ErrNoIndex only if nothing else is wrong", err)
			}
		})
	}
}

func TestSetupAddsAMissingIndexButNeverTTL(t *testing.T) {
	t.Parallel()
	good := table{key: "id", index: goodIndex, projection: types.ProjectionTypeKeysOnly, ttl: "expires_at"}
	for name, c := range map[string]struct {
		there    *table
		created  bool
		added    []string
		problems int
		warnings int
	}{
		"no table":       {created: true},
		"already set up": {there: &good},
		"no TTL": {
			there: &table{key: "id", index: goodIndex, projection: types.ProjectionTypeKeysOnly}, warnings: 1,
		},
		"no index":                 {there: &table{key: "id", ttl: "expires_at"}, added: []string{"index attention"}},
		"custom key and TTL names": {there: &table{key: "pk", ttl: "ttl"}, added: []string{"index attention"}},
		"unusable":                 {there: &table{key: "co_key", ttl: "ttl"}, problems: 2},
		"incompatible index": {
			there: &table{key: "id", index: "x S", projection: types.ProjectionTypeAll, ttl: "expires_at"}, problems: 2,
		},
		"neither index nor TTL": {there: &table{key: "id"}, added: []string{"index attention"}, warnings: 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				client := clientOf(awstest.New())
				if c.there != nil {
					c.there.make(t, client, "records")
				}
				rep, err := dynamo.Setup(t.Context(), client, "records")
				if err != nil {
					t.Fatal(err)
				}
				if rep.Created != c.created || !slices.Equal(rep.Added, c.added) ||
					len(rep.Problems) != c.problems || len(rep.Warnings) != c.warnings {
					t.Errorf("got %+v, want %+v", rep, c)
				}
				again, err := dynamo.Setup(t.Context(), client, "records")
				if err != nil || again.Created || len(again.Added) > 0 || len(again.Problems) != c.problems {
					t.Errorf("second Setup: got %+v, %v, want no changes", again, err)
				}
			})
		})
	}
}

// Some emulators do not support TTL at all, and others support only DescribeTimeToLive.
func TestMissingTTLIsAWarning(t *testing.T) {
	t.Parallel()
	for _, operation := range []string{"DescribeTimeToLive", "UpdateTimeToLive"} {
		server := awstest.New()
		server.Inject(awstest.FailBefore(operation, 400, "UnknownOperationException"))
		rep, err := dynamo.Setup(t.Context(), clientOf(server), "records")
		if err != nil || len(rep.Problems) > 0 || len(rep.Warnings) != 1 {
			t.Errorf("without %s: got %+v, %v, want a warning", operation, rep, err)
		}
	}
}

func TestSetupReturnsWhenContextIsDone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := awstest.New()
		server.Inject(awstest.FailBefore("DescribeTable", 400, "ResourceNotFoundException")) // The table never appears.
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if _, err := dynamo.Setup(ctx, clientOf(server), "records"); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the context's error", err)
		}
	})
}

func TestBadSettingsAreRejectedTogether(t *testing.T) {
	t.Parallel()
	_, err := dynamo.New(nil, "", dynamo.Config{CallTimeout: -1})
	for _, part := range []string{"client is nil", "name is empty", "CallTimeout is -1ns"} {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("got %v, want it to contain %q", err, part)
		}
	}
}

func TestTableErrorsAtRuntimeAreReportedAndRecoverable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		client, key, ran := newDedupeClient(t, h.store, dedupe.Config{}), keyOf(t), 0
		attempt := func() error {
			_, err := dedupetest.Do(t.Context(), client, key, []byte("1"),
				func(context.Context, *dedupe.Operation) (int, error) {
					ran++
					return 1, nil
				})
			return err
		}
		for code, says := range map[string]string{
			"ResourceNotFoundException": "there is no such table", "AccessDeniedException": "lack a permission",
			"UnrecognizedClientException": "credentials were rejected: for a local emulator, set AWS_ENDPOINT_URL",
			"InternalServerError":         "InternalServerError",
		} {
			remove := h.server.Inject(awstest.FailBefore("", 400, code))
			err := attempt()
			for _, part := range []string{says, h.table, "eu-central-1"} {
				if err == nil || !strings.Contains(err.Error(), part) {
					t.Errorf("%s: got %v, want it to contain %q", code, err, part)
				}
			}
			if errors.Is(err, store.ErrConflict) || ran > 0 {
				t.Errorf("%s: got %v after %d runs, want no conflict and no runs", code, err, ran)
			}
			if strings.Contains(fmt.Sprint(err), key.ID) {
				t.Errorf("%s: the error leaks the key: %v", code, err)
			}
			remove()
		}
		if err := attempt(); err != nil || ran != 1 {
			t.Errorf("after removing the fault: got %v and %d runs, want one successful run", err, ran)
		}
	})
}

// A worker's role must be able to read and write items, but a missing DescribeTable permission must not prevent
// startup.
func TestCheckSucceedsWithoutDescribePermission(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		defer h.server.Inject(awstest.FailBefore("DescribeTable", 400, "AccessDeniedException"))()
		if err := h.store.Check(t.Context()); err != nil {
			t.Errorf("got %v, want nil", err)
		}
	})
}

// Credentials without any permissions are reported at startup rather than when the first message arrives.
func TestCheckFailsFastWhenAllAccessIsDenied(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t)
		defer h.server.Inject(awstest.FailBefore("", 400, "AccessDeniedException"))()
		if err := h.store.Check(t.Context()); !errors.Is(err, store.ErrMisconfigured) {
			t.Errorf("got %v, want ErrMisconfigured", err)
		}
	})
}

// DynamoDB returns the same error for a missing index as for a newly created one, but only a missing index requires an
// operator to act.
func TestListReturnsErrNoIndexIfIndexIsMissing(t *testing.T) {
	t.Parallel()
	client := clientOf(awstest.New())
	table{key: "id"}.make(t, client, "records")
	s, err := dynamo.New(client, "records", dynamo.Config{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.List(t.Context(), store.Query{Attention: true}); !errors.Is(err, store.ErrNoIndex) {
		t.Errorf("got %v, want ErrNoIndex", err)
	}
}

// Error messages include table and role names, which may happen to contain the word "backfilling".
func TestMissingTableIsNotMistakenForBackfillingIndex(t *testing.T) {
	t.Parallel()
	server := awstest.New()
	server.Inject(awstest.FailBefore("Query", http.StatusBadRequest, "ResourceNotFoundException").
		WithErrorFields(map[string]any{"message": "Requested resource not found: Table: backfilling-jobs not found"}))
	client := clientOf(server)
	table{key: "id"}.make(t, client, "backfilling-jobs")
	s, err := dynamo.New(client, "backfilling-jobs", dynamo.Config{})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := s.List(t.Context(), store.Query{Attention: true}); !errors.Is(err, store.ErrMisconfigured) {
		t.Errorf("got %v, want ErrMisconfigured", err)
	}
}
