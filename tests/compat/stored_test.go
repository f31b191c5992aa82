package compat_test

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/audit/dynamoaudit"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/postgres/pgaudit"
)

// In the pinned data, version 0.1 stored a sealed result in a blob and left two sealed outbox messages unsent.
func TestBodiesSealedByVersion01AreReadable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		pinned := read[struct {
			Items []json.RawMessage
			Blobs map[string][]byte
			Want  []string
		}](t, "sealed.json")
		var got []string
		client := newClient(t, pinned.Items, dedupe.Config{
			Results: dedupetest.NewResultStorage(t,
				results.Config{Codec: dedupetest.XORCodec{}, Blobs: &dedupetest.MemoryBlobStore{Data: pinned.Blobs}}),
			Sender: outbox.SendFunc(func(_ context.Context, batch store.OutboxBatch) error {
				for _, o := range batch.Messages {
					got = append(got, fmt.Sprintf("message %s: %d bytes, %.20s", o.ID, len(o.Body), o.Body))
				}
				return nil
			}),
		})
		key := dedupe.Key{Tenant: "acme", Operation: "payout", ID: "sealed"}
		noError(t, outbox.Flush(t.Context(), client, key))
		rec, err := engine.FromClient(client).Load(t.Context(), key)
		noError(t, err)
		res, err := engine.FromClient(client).ReplayResult(t.Context(), rec)
		got = append(got, fmt.Sprintf("result: %d bytes, %.20s", len(res.Body), res.Body))
		if err != nil || !slices.Equal(got, pinned.Want) {
			t.Errorf("got %q, %v, want %q", got, err, pinned.Want)
		}
	})
}

// The first pinned entry sets every field, the second marks a gap in the audit trail, and the third records the
// termination of a different operation.
func TestVersion01AuditEntriesCanBeQueried(t *testing.T) {
	t.Parallel()
	ctx, lines := t.Context(), strings.Split(string(file(t, "audit.jsonl")), "\n")
	_, table := newAuditTable(t, read[[]json.RawMessage](t, "audit-dynamo.json"))
	want := func(lines ...string) func([]audit.Entry, error) {
		list := "[" + strings.Join(lines, ",") + "]"
		return func(entries []audit.Entry, err error) {
			t.Helper()
			if got, _ := json.Marshal(entries); err != nil || string(got) != list {
				t.Errorf("got %s, %v, want %s", got, err, list)
			}
		}
	}
	want(lines[0])(audit.History(ctx, table, dedupe.Key{Tenant: "acme", Operation: "payout", ID: "p-1"}))
	want(lines[0], lines[2])(table.Decisions(ctx, time.Time{}))
	outcomes, _, err := table.Outcomes(ctx, time.Time{}, 100)
	want(lines[0])(outcomes, err)
	want(lines[1])(table.Dropped(ctx, time.Time{}))
	want(lines[2])(audit.History(ctx, table, dedupe.Key{Operation: "payout", ID: "p-1"}))
}

// A migration runs only once per database, so editing its file would affect only new databases.
// Some tools also reject a file whose checksum has changed, so even the comments are pinned.
func TestShippedMigrationsNeverChange(t *testing.T) {
	t.Parallel()
	for table, files := range map[string]fs.FS{"records": postgres.Migrations(), "audit": pgaudit.Migrations()} {
		pins, err := filepath.Glob("v*/migrations/" + table + "/*")
		noError(t, err)
		var pinned []string
		for _, pin := range pins {
			name := filepath.Base(pin)
			pinned = append(pinned, name)
			want, err := os.ReadFile(pin)
			noError(t, err)
			if got, err := fs.ReadFile(files, name); err != nil || !bytes.Equal(got, want) {
				t.Errorf("%s differs from %s (%v): revert the change and add a new migration", name, pin, err)
			}
		}
		shipped, err := fs.Glob(files, "*")
		noError(t, err)
		for i, name := range shipped {
			if number := fmt.Sprintf("%03d_", i+1); !strings.HasPrefix(name, number) {
				t.Errorf("got %s, want a name that begins with %s", name, number)
			}
			if !slices.Contains(pinned, name) {
				t.Errorf("%s is not pinned: copy it to migrations/%s in the folder of the next version", name, table)
			}
		}
	}
}

// Version 0.1 completed the payout "done". The payout "half" timed out in its second step.
func TestVersion01PayoutsAreReplayedOrResumed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		pinned := read[struct {
			Items       []json.RawMessage
			TransferKey string
		}](t, "payouts.json")
		sealing := dedupetest.NewResultStorage(t, results.Config{Codec: dedupetest.XORCodec{}})
		client := newClient(t, pinned.Items, dedupe.Config{Results: sealing})
		time.Sleep(time.Hour)
		for id, want := range map[string][]string{"done": nil, "half": {pinned.TransferKey}} {
			var keys []string
			reply, err := payout(t, client, id, func(_ context.Context, key string) (string, error) {
				keys = append(keys, key)
				return "ok", nil
			})
			if err != nil || reply.Value != strings.Repeat("ok", 1000) || !slices.Equal(keys, want) {
				t.Errorf("%s: got %.20q, %v and provider keys %q, want the result and %q",
					id, reply.Value, err, keys, want)
			}
		}
	})
}

func payout(
	t *testing.T, client *dedupe.Client, id string, provider func(context.Context, string) (string, error),
) (dedupe.Reply[string], error) {
	key := dedupe.Key{Tenant: "acme", Operation: "payout", ID: id}
	return dedupe.Do(t.Context(), client, key, []byte(`{"cents":4200}`), dedupe.SameKey(24*time.Hour),
		func(ctx context.Context, op *dedupe.Operation) (string, error) {
			hold, err := dedupe.Step(ctx, op, "reserve", provider)
			if err == nil {
				_, err = dedupe.Step(ctx, op, "transfer", provider)
			}
			return strings.Repeat(hold, 1000), err // The result is long enough to be compressed.
		}, dedupe.Labels(map[string]string{"account": "17"}))
}

func newDynamo() (*awstest.Server, *dynamodb.Client) {
	server := awstest.New()
	return server, dynamodb.New(dynamodb.Options{
		Region: "eu-west-1", Credentials: credentials.NewStaticCredentialsProvider("test", "test", ""),
		HTTPClient: server.Client(), BaseEndpoint: new("http://aws.invalid"),
	})
}

// newTable returns a store whose table, "records", holds items.
func newTable(t *testing.T, items []json.RawMessage) (*awstest.Server, store.Store) {
	t.Helper()
	server, client := newDynamo()
	_, err := dynamo.Setup(t.Context(), client, "records")
	noError(t, err)
	put(t, server, "records", items)
	records, err := dynamo.New(client, "records", dynamo.Config{})
	noError(t, err)
	return server, records
}

// newAuditTable returns an audit trail whose table, "audit", holds items.
func newAuditTable(t *testing.T, items []json.RawMessage) (*awstest.Server, *dynamoaudit.Table) {
	t.Helper()
	server, client := newDynamo()
	_, err := dynamoaudit.Setup(t.Context(), client, "audit")
	noError(t, err)
	put(t, server, "audit", items)
	table, err := dynamoaudit.New(client, "audit", dynamoaudit.Config{})
	noError(t, err)
	return server, table
}

func newClient(t *testing.T, items []json.RawMessage, cfg dedupe.Config) *dedupe.Client {
	t.Helper()
	_, records := newTable(t, items)
	deduper, err := dedupe.NewClient(records, cfg)
	noError(t, err)
	return deduper
}

// put writes items directly to the table, bypassing the store, so that they keep their original encoding.
func put(t *testing.T, server *awstest.Server, table string, items []json.RawMessage) {
	t.Helper()
	for _, item := range items {
		body := fmt.Sprintf(`{"TableName":%q,"Item":%s}`, table, item)
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body))
		r.Header.Set("X-Amz-Target", "DynamoDB_20120810.PutItem")
		r.Header.Set("Content-Type", "application/x-amz-json-1.0")
		if server.ServeHTTP(w, r); w.Code != http.StatusOK {
			t.Fatalf("PutItem: %s", w.Body)
		}
	}
}

func file(t *testing.T, name string) []byte {
	t.Helper()
	data, err := os.ReadFile("v0.1/" + name)
	noError(t, err)
	return data
}

func read[T any](t *testing.T, name string) T {
	t.Helper()
	return readPinned[T](t, "v0.1/"+name)
}

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
