package dynamo_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/sharedtable"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/storetest"
)

// sharedHarness is a harness with a newly created store whose table also holds another program's items.
type sharedHarness struct {
	harness

	log *bytes.Buffer
}

// newSharedHarness creates a table with layout l. During cleanup, it fails the test if any of the other program's items
// changed.
func newSharedHarness(t *testing.T, l sharedtable.Layout) sharedHarness {
	t.Helper()
	server := awstest.New()
	h := sharedHarness{harness{env{client: clientOf(server), table: "app"}, server}, &bytes.Buffer{}}
	made, err := sharedtable.Create(t.Context(), h.client, h.table, l)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := made.CheckUnchanged(context.WithoutCancel(t.Context())); err != nil {
			t.Error(err)
		}
	})
	if h.store, err = newStore(t, h.client, h.table, dynamo.Config{}); err != nil {
		t.Fatal(err)
	}
	h.store.Describe().InheritLogger(slog.New(slog.NewTextHandler(h.log, nil)))
	server.ResetCalls()
	return h
}

func onEachLayout(t *testing.T, test func(*testing.T, sharedHarness, sharedtable.Layout)) {
	t.Helper()
	for _, l := range []sharedtable.Layout{
		sharedtable.SingleTable(),
		{PartitionKey: "pk", TTL: "ttl"},
		{PartitionKey: "id", TTL: "expiration"},
		{PartitionKey: "name", SortKey: "id"},
		{PartitionKey: "tenant", SortKey: "key", TTL: "ended_at"},
	} {
		t.Run(fmt.Sprint(l), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) { test(t, newSharedHarness(t, l), l) })
		})
	}
}

func (h sharedHarness) addIndex(t *testing.T) {
	t.Helper()
	if rep, err := dynamo.Setup(t.Context(), h.client, h.table); err != nil || len(rep.Problems) > 0 {
		t.Fatalf("Setup: got %+v, %v, want no problems", rep, err)
	}
}

func (h sharedHarness) fail(call, code string) (remove func()) {
	return h.server.Inject(awstest.FailBefore(call, http.StatusBadRequest, code))
}

func (h sharedHarness) claim(t *testing.T, rec store.Record) error {
	t.Helper()
	_, err := h.store.CompareAndSwap(t.Context(), rec.Key, store.AbsentAt(noon), rec)
	return err
}

func TestStoreConformanceOnSharedTable(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	h := newSharedHarness(t, sharedtable.SingleTable())
	h.addIndex(t)
	storetest.Run(t, storetest.Harness{Open: h.opener(t, dynamo.Config{})})
}

func TestTTLDeletesOnlyRecordsThatHaveExpired(t *testing.T) {
	t.Parallel()
	onEachLayout(t, func(t *testing.T, h sharedHarness, l sharedtable.Layout) {
		running, done := samples()["claimed"], sample(t, "completed")
		h.put(t, store.AbsentAt(noon), running)
		h.put(t, store.AbsentAt(noon), done)
		h.wantStored(t, done.Key, done)
		early, late := h.server.DeleteExpired(noon), h.server.DeleteExpired(noon.AddDate(1, 0, 0))
		if early != 0 || (late == 1) != (l.TTL != "") {
			t.Errorf("TTL deleted %d items before expiry and %d after, want only the completed record after expiry",
				early, late)
		}
		h.wantStored(t, running.Key, running)
	})
}

// A release that computed a different key would not find the stored records, and would run every operation again.
func TestPrimaryKeyOfARecordNeverChanges(t *testing.T) {
	t.Parallel()
	h := newSharedHarness(t, sharedtable.SingleTable())
	h.put(t, store.AbsentAt(noon), samples()["claimed"])
	out, err := h.client.GetItem(t.Context(), &dynamodb.GetItemInput{
		TableName: &h.table, Key: dynamo.Item{"PK": text("4:acme6:refundk-2"), "SK": text("claimonce#0009a2a2")},
	})
	if err != nil || len(out.Item) == 0 || out.Item["id"] != nil {
		t.Errorf("got %v, %v, want the record with no id attribute", out, err)
	}
}

func TestListingsAndPurgeLeaveOutForeignItems(t *testing.T) {
	t.Parallel()
	onEachLayout(t, func(t *testing.T, h sharedHarness, _ sharedtable.Layout) {
		h.addIndex(t)
		recs, expiring := randomRecords(rand.New(rand.NewPCG(5, 5)), 60), 0
		for _, rec := range recs {
			h.put(t, store.AbsentAt(noon), rec)
			if !rec.ExpiresAt.IsZero() {
				expiring++
			}
		}
		unreadable := func(id string, err error) { t.Errorf("%s was reported as unreadable: %v", id, err) }
		for _, q := range []store.Query{
			{Full: true, OnUnreadable: unreadable}, {LockedBefore: noon}, {Attention: true},
		} {
			var want []string
			for _, rec := range recs {
				if q.Full || q.Attention && rec.MayNeedAttention() || !q.Attention && q.Matches(rec) {
					want = append(want, rec.Key.ID)
				}
			}
			q.Limit = 1 // This makes some pages end on the other program's items.
			got, _, _ := listAllPages(t, func(cursor string) (store.Page, error) {
				q.Cursor = cursor
				return h.store.List(t.Context(), q)
			})
			if len(want) == 0 || !slices.Equal(got, want) {
				t.Errorf("%+v: got %q, want %q", q, got, want)
			}
		}
		later := noon.AddDate(10, 0, 0)
		preview, err := h.store.Purge(t.Context(), store.PurgeRequest{ExpiredBy: later, DryRun: true})
		if deleted := h.purge(t, later, 1); err != nil || preview.Deleted != expiring || deleted != expiring {
			t.Errorf("previewed %d (%v) and deleted %d, want %d", preview.Deleted, err, deleted, expiring)
		}
	})
}

func TestClaimNeverReplacesAForeignItemWithItsID(t *testing.T) {
	t.Parallel()
	onEachLayout(t, func(t *testing.T, h sharedHarness, l sharedtable.Layout) {
		key, err := store.ParseStoreID(sharedtable.Lookalike)
		if err != nil {
			t.Fatal(err)
		}
		if err := h.claim(t, sampleAt(t, key)); errors.Is(err, store.ErrCorrupt) != (l.SortKey == "") {
			t.Errorf("got %v, want ErrCorrupt only if the item has the record's whole primary key", err)
		}
		h.addIndex(t)
		if _, err := h.store.Inspect(t.Context()); err != nil { // Inspect also probes the id of a foreign item.
			t.Error(err)
		}
	})
}

func TestPurgeKeepsExpiredCorruptItem(t *testing.T) {
	t.Parallel()
	h := newHarness(t)
	it := mustEncode(t, sample(t, "completed"))
	it["co_state"] = text("torn")
	h.putItem(t, it)
	if deleted := h.purge(t, noon.AddDate(1, 0, 0), 0); deleted != 0 {
		t.Errorf("deleted %d items, want none", deleted)
	}
}

func TestTransactionMayWriteTheApplicationsItemsInTheSameTable(t *testing.T) {
	t.Parallel()
	h := newSharedHarness(t, sharedtable.SingleTable())
	rec := sample(t, "completed")
	order := dynamo.Item{"PK": text("ORDER#17"), "SK": text("PAID")}
	_, err := h.store.CompareAndSwapWith(t.Context(), rec.Key, store.AbsentAt(noon), rec,
		[]types.TransactWriteItem{{Put: &types.Put{TableName: &h.table, Item: order}}})
	if err != nil {
		t.Fatal(err)
	}
	h.wantStored(t, rec.Key, rec)
	out, err := h.client.GetItem(t.Context(), &dynamodb.GetItemInput{TableName: &h.table, Key: order})
	if err != nil || len(out.Item) == 0 {
		t.Errorf("got %v, %v, want the order", out, err)
	}
}

func TestActiveRegionWorksWithEveryTableLayout(t *testing.T) {
	t.Parallel()
	onEachLayout(t, func(t *testing.T, h sharedHarness, _ sharedtable.Layout) {
		err := errors.Join(h.store.Activate(t.Context()), h.store.Activate(t.Context()))
		if region, readErr := h.store.ActiveRegion(t.Context()); err != nil || region != "eu-central-1" {
			t.Errorf("got %q, %v, want eu-central-1", region, errors.Join(err, readErr))
		}
	})
}

func TestLayoutIsReadOncePerProcess(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newSharedHarness(t, sharedtable.SingleTable())
		var all sync.WaitGroup
		for i := range 8 {
			all.Go(func() {
				if err := h.claim(t, sampleAt(t, keyAt(i))); err != nil {
					t.Error(err)
				}
			})
		}
		all.Wait()
		if got := h.server.CallCount(""); got != 8+2 {
			t.Errorf("got %d calls, want 8 writes and 2 Describe calls", got)
		}
		advance(24 * time.Hour)
		h.wantRequests(t, "a later claim", 1, func() { h.put(t, store.AbsentAt(noon), sampleAt(t, keyAt(8))) })
	})
}

// If the store guessed that the key is "id", PutItem would succeed on these tables, but its condition would not detect
// an existing record for the same operation.
func TestUnknownKeySchemaPreventsWrites(t *testing.T) {
	t.Parallel()
	for _, l := range []sharedtable.Layout{
		{PartitionKey: "id", SortKey: "co_revision"}, {PartitionKey: "co_revision"},
	} {
		for code, needsOperator := range map[string]bool{"AccessDeniedException": true, "ThrottlingException": false} {
			synctest.Test(t, func(t *testing.T) {
				h := newSharedHarness(t, l)
				h.fail("DescribeTable", code)
				_, listErr := h.store.List(t.Context(), store.Query{Full: true})
				for _, err := range []error{h.claim(t, samples()["claimed"]), h.store.Check(t.Context()), listErr} {
					if !strings.Contains(fmt.Sprint(err), "unknown key schema") ||
						errors.Is(err, store.ErrMisconfigured) != needsOperator {
						t.Errorf("%v, %s: got %v, want an error about the key schema", l, code, err)
					}
				}
				if n := h.server.CallCount("PutItem"); n > 0 {
					t.Errorf("%v, %s: got %d writes, want none", l, code, n)
				}
			})
		}
	}
}

func TestFailedTTLLookupIsLoggedAndRetried(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newSharedHarness(t, sharedtable.SingleTable())
		remove := h.fail("DescribeTimeToLive", "ThrottlingException")
		rec := samples()["completed"]
		h.put(t, store.AbsentAt(noon), rec)
		if !strings.Contains(h.log.String(), "its TTL attribute is not known") {
			t.Errorf("got the log %q, want a warning", h.log)
		}
		remove()
		advance(2 * time.Minute)
		h.fail("DescribeTable", "ThrottlingException") // The key schema remains cached.
		rec.Key.ID = "later"
		h.put(t, store.AbsentAt(noon), rec)
		if deleted := h.server.DeleteExpired(noon.AddDate(1, 0, 0)); deleted != 1 {
			t.Errorf("TTL deleted %d records, want the later one", deleted)
		}
	})
}

func TestTableWithReservedKeyOrTTLAttributeIsRejected(t *testing.T) {
	t.Parallel()
	for name, l := range map[string]sharedtable.Layout{
		"co_key":        {PartitionKey: "co_key"},
		"co_state":      {PartitionKey: "id", SortKey: "co_state"},
		"co_created_at": {PartitionKey: "id", TTL: "co_created_at"},
		"co_attempt":    {PartitionKey: "id", TTL: "co_attempt"},
	} {
		h := newSharedHarness(t, l)
		for _, err := range []error{h.claim(t, samples()["claimed"]), h.store.Check(t.Context())} {
			if !errors.Is(err, store.ErrMisconfigured) || !strings.Contains(err.Error(), " "+name) {
				t.Errorf("got %v, want ErrMisconfigured about %s", err, name)
			}
		}
		if rep, err := dynamo.Setup(t.Context(), h.client, h.table); err != nil || len(rep.Added) > 0 {
			t.Errorf("%s: got %+v, %v, want nothing added", name, rep, err)
		}
	}
}

func TestPlanSetupIsReadOnlyAndTTLKeepsForeignItems(t *testing.T) {
	t.Parallel()
	for _, l := range []sharedtable.Layout{{PartitionKey: "id"}, {PartitionKey: "PK", SortKey: "SK"}} {
		h := newSharedHarness(t, l)
		plan, err := dynamo.PlanSetup(t.Context(), h.client, h.table)
		want := []string{"index attention", "TTL on claimonce_ttl"}
		if err != nil || !slices.Equal(plan.Changes, want) {
			t.Fatalf("got %+v, %v, want the changes %q", plan, err, want)
		}
		if n := h.server.CallCount("UpdateTable") + h.server.CallCount("UpdateTimeToLive"); n > 0 {
			t.Errorf("the plan made %d changes, want none", n)
		}
		if rep, err := plan.Apply(t.Context()); err != nil || !slices.Equal(rep.Added, want) || len(rep.Warnings) > 0 {
			t.Errorf("got %+v, %v, want %q added", rep, err, want)
		}
		h.put(t, store.AbsentAt(noon), samples()["completed"])
		if deleted := h.server.DeleteExpired(noon.AddDate(1, 0, 0)); deleted != 1 {
			t.Errorf("TTL deleted %d items, want only the record", deleted)
		}
	}
}

// The TTL attribute must be specific to claimonce even if the table is empty, because another program may use it later.
func TestPlanNeverPutsTTLOnAnAttributeThatOthersMayUse(t *testing.T) {
	t.Parallel()
	e := env{client: clientOf(awstest.New()), table: "empty"}
	table{key: "id", index: goodIndex, projection: types.ProjectionTypeKeysOnly}.make(t, e.client, e.table)
	plan, err := dynamo.PlanSetup(t.Context(), e.client, e.table)
	if err != nil || !slices.Contains(plan.Changes, "TTL on claimonce_ttl") {
		t.Errorf("got %+v, %v, want TTL on claimonce_ttl", plan, err)
	}
}

// DynamoDB rejects an item if one of its attributes has the same name as an index key but a different type.
func TestForeignIndexNeitherRejectsNorContainsRecords(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		hashKey, sortKey string
		sortType         types.ScalarAttributeType
	}{
		{"customer_id", "created_at", "S"},
		{"customer_id", "expires_at", "N"},
		{"tenant", "created_at", "N"},
		{"id", "created_at", "N"},
		{"state", "id", "S"},
		{"owner", "key", "N"},
	} {
		e := env{client: clientOf(awstest.New()), table: "app"}
		table{key: "id", index: goodIndex, projection: types.ProjectionTypeKeysOnly, ttl: "ttl"}.
			make(t, e.client, e.table)
		index := types.CreateGlobalSecondaryIndexAction{
			IndexName:  aws.String("newest"),
			Projection: &types.Projection{ProjectionType: types.ProjectionTypeKeysOnly},
			KeySchema: []types.KeySchemaElement{
				{AttributeName: &c.hashKey, KeyType: types.KeyTypeHash},
				{AttributeName: &c.sortKey, KeyType: types.KeyTypeRange},
			},
		}
		_, err := e.client.UpdateTable(t.Context(), &dynamodb.UpdateTableInput{
			TableName: &e.table, GlobalSecondaryIndexUpdates: []types.GlobalSecondaryIndexUpdate{{Create: &index}},
			AttributeDefinitions: []types.AttributeDefinition{
				{AttributeName: &c.hashKey, AttributeType: types.ScalarAttributeTypeS},
				{AttributeName: &c.sortKey, AttributeType: c.sortType},
			},
		})
		if err != nil {
			t.Fatal(err)
		}
		s, _ := newStore(t, e.client, e.table, dynamo.Config{})
		rec := samples()["completed"]
		_, err = s.CompareAndSwap(t.Context(), rec.Key, store.AbsentAt(noon), rec)
		if err := errors.Join(err, s.Check(t.Context())); err != nil {
			t.Errorf("%+v: %v", c, err)
		}
		out, err := e.client.Scan(t.Context(), &dynamodb.ScanInput{TableName: &e.table, IndexName: index.IndexName})
		if err != nil || len(out.Items) > 0 {
			t.Errorf("%+v: got %v, %v, want an empty index", c, out, err)
		}
	}
}

func TestSetupExplainsWhyItLeavesATableUnchanged(t *testing.T) {
	t.Parallel()
	define := func(name string, kind types.ScalarAttributeType) types.AttributeDefinition {
		return types.AttributeDefinition{AttributeName: &name, AttributeType: kind}
	}
	hash := func(name string) []types.KeySchemaElement {
		return []types.KeySchemaElement{{AttributeName: &name, KeyType: types.KeyTypeHash}}
	}
	for says, change := range map[string]func(*dynamodb.CreateTableInput){
		"the table's key pk is not a string": func(in *dynamodb.CreateTableInput) {
			in.AttributeDefinitions[0].AttributeType = types.ScalarAttributeTypeN
		},
		"the table has an index on expires_at": func(in *dynamodb.CreateTableInput) {
			in.AttributeDefinitions = append(in.AttributeDefinitions, define("expires_at", "S"))
			in.GlobalSecondaryIndexes = []types.GlobalSecondaryIndex{{
				IndexName: new("by-expiry"), KeySchema: hash("expires_at"),
				Projection: &types.Projection{ProjectionType: types.ProjectionTypeAll},
			}}
		},
		"add the index attention yourself": func(in *dynamodb.CreateTableInput) {
			in.BillingMode = types.BillingModeProvisioned
			in.ProvisionedThroughput = &types.ProvisionedThroughput{
				ReadCapacityUnits: new(int64(5)), WriteCapacityUnits: new(int64(5)),
			}
		},
	} {
		client := clientOf(awstest.New())
		in := &dynamodb.CreateTableInput{
			TableName: new("app"), BillingMode: types.BillingModePayPerRequest, KeySchema: hash("pk"),
			AttributeDefinitions: []types.AttributeDefinition{define("pk", "S")},
		}
		change(in)
		if _, err := client.CreateTable(t.Context(), in); err != nil {
			t.Fatal(err)
		}
		rep, err := dynamo.Setup(t.Context(), client, "app")
		if err != nil || len(rep.Added) > 0 || !strings.Contains(fmt.Sprint(rep), says) {
			t.Errorf("got %+v, %v, want a report that contains %q and no additions", rep, err, says)
		}
	}
}
