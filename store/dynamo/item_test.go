package dynamo_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/internal/aws/ddbinspect"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/internal/fieldtest"
)

func mustEncode(tb testing.TB, rec store.Record) dynamo.Item {
	tb.Helper()
	it, err := dynamo.Encode(&rec)
	if err != nil {
		tb.Fatalf("encode: %v", err)
	}
	return it
}

// The PostgreSQL store has the same test, so both stores use the same names.
func TestAttributesAreNamedByTheStoredTags(t *testing.T) {
	t.Parallel()
	exceptions := map[string]string{
		"key.tenant": "co_tenant", "key.operation": "co_operation", "key.id": "co_key",
		"expires_at": "expires_at", "attention_at": "attention_at",
	}
	for path, rec := range fieldtest.RecordPerField(t) {
		it := mustEncode(t, rec)
		if !hasAttribute(object(it), cmp.Or(exceptions[path], "co_"+path)) {
			t.Errorf("got the item %s, want the attribute %s", toWire(t, it), path)
		}
	}
}

// hasAttribute follows a path such as "steps.name" through maps, and through the first element of lists.
func hasAttribute(v types.AttributeValue, path string) bool {
	switch v := v.(type) {
	case *types.AttributeValueMemberL:
		return hasAttribute(v.Value[0], path)
	case *types.AttributeValueMemberM:
		name, rest, _ := strings.Cut(path, ".")
		return hasAttribute(v.Value[name], rest)
	}
	return v != nil && path == ""
}

func TestUnsetFieldsAreLeftOut(t *testing.T) {
	t.Parallel()
	record := mustEncode(t, store.Record{Key: store.Key{Operation: "o", ID: "k"}, State: store.StateRetryable})
	got := slices.Sorted(maps.Keys(record))
	if want := []string{"co_key", "co_operation", "co_schema", "co_state", "id"}; !slices.Equal(got, want) {
		t.Errorf("got attributes %q, want %q", got, want)
	}
}

func TestOnlyRecordsThatNeedAttentionAreInTheIndex(t *testing.T) {
	t.Parallel()
	rec := fullRecord()
	if record := mustEncode(t, rec); record["attention_shard"] == nil {
		t.Errorf("a record that needs attention has no attention_shard, so it would not be listed")
	}
	rec.Attention.Reasons = 0
	if record := mustEncode(t, rec); record["attention_shard"] != nil || record["attention_at"] == nil {
		t.Errorf("got attention_shard %v and attention_at %v, want only the latter when no attention is needed",
			record["attention_shard"], record["attention_at"])
	}
}

func TestListedRecordsSpreadOverAllShards(t *testing.T) {
	t.Parallel()
	seen := map[uint32]int{}
	for i := range 1600 {
		seen[dynamo.ShardOf(store.Key{
			Operation: "o", ID: strings.Repeat("k", i%7) + string(rune('a'+i%26)) + time.Duration(i).String(),
		})]++
	}
	if len(seen) != dynamo.Shards {
		t.Errorf("1600 keys are in %d shards, want %d", len(seen), dynamo.Shards)
	}
	for shard, n := range seen {
		if n > 200 { // An even distribution would put 100 keys in each shard.
			t.Errorf("shard %d has %d of 1600 keys", shard, n)
		}
	}
}

func TestExpiryIsANumberOfWholeSeconds(t *testing.T) {
	t.Parallel()
	rec := samples()["completed"]
	rec.ExpiresAt = noon // The fractional second must be rounded up so that the record never expires early.
	record := mustEncode(t, rec)
	got, ok := record["expires_at"].(*types.AttributeValueMemberN)
	if want := "1796126401"; !ok || got.Value != want {
		t.Errorf("got expires_at %v, want the number %s", record["expires_at"], want)
	}
}

func object(members dynamo.Item) types.AttributeValue {
	return &types.AttributeValueMemberM{Value: members}
}

func texts(values ...string) types.AttributeValue {
	list := &types.AttributeValueMemberL{}
	for _, v := range values {
		list.Value = append(list.Value, text(v))
	}
	return list
}

func TestCorruptItemErrorNamesTheInvalidAttribute(t *testing.T) {
	t.Parallel()
	text := func(s string) types.AttributeValue { return &types.AttributeValueMemberS{Value: s} }
	number := func(s string) types.AttributeValue { return &types.AttributeValueMemberN{Value: s} }
	for name, c := range map[string]struct {
		attribute string
		value     types.AttributeValue // nil to remove the attribute
		blamed    string
	}{
		"milliseconds":         {"expires_at", number("1796126400123"), "expires_at"},
		"a fraction":           {"expires_at", number("1796126400.5"), "expires_at"},
		"text":                 {"expires_at", text("1796126400"), "expires_at"},
		"negative":             {"expires_at", number("-5"), "expires_at"},
		"no schema":            {"co_schema", nil, "co_schema"},
		"schema as text":       {"co_schema", text("1"), "co_schema"},
		"unknown state":        {"co_state", text("sleeping"), "co_state"},
		"absent as state":      {"co_state", text("absent"), "co_state"},
		"no state":             {"co_state", nil, "co_state"},
		"unknown mode":         {"co_recovery_mode", text("maybe"), "co_recovery_mode"},
		"mismatched tenant":    {"co_tenant", text("other"), "co_key"},
		"mismatched key":       {"co_key", text("other"), "co_key"},
		"time with a fraction": {"co_locked_until", number("1.5"), "co_locked_until"},
		"owner as number":      {"co_owner", number("1"), "co_owner"},
		"flag as text":         {"co_imported", text("true"), "co_imported"},
		"text as a flag":       {"co_unknown_effect", &types.AttributeValueMemberBOOL{}, "co_unknown_effect"},
		"steps as text":        {"co_steps", text("charge"), "co_steps"},
		"steps without lists":  {"co_steps", object(dynamo.Item{"name": text("pay")}), "co_steps"},
		"steps without names":  {"co_steps", object(dynamo.Item{"provider_id": texts("1")}), "co_steps"},

		"too few ids": {
			"co_steps", object(dynamo.Item{"name": texts("a", "b"), "provider_id": texts("1")}), "co_steps",
		},
		"too many ids": {
			"co_steps", object(dynamo.Item{"name": texts("a"), "provider_id": texts("1", "2")}), "co_steps",
		},
		"invalid step state": {
			"co_steps", object(dynamo.Item{"name": texts("pay"), "state": texts("sleeping")}), "co_steps.state",
		},
		"labels as text": {"co_labels", text("17"), "co_labels"},
		"result as text": {"co_result", text("ok"), "co_result"},
		"status as text": {
			"co_result", &types.AttributeValueMemberM{Value: dynamo.Item{"status": text("200")}}, "co_result.status",
		},
		"body as text": {
			"co_result", &types.AttributeValueMemberM{Value: dynamo.Item{"body": text("x")}}, "co_result.body",
		},
		"headers of odd length": {
			"co_result",
			&types.AttributeValueMemberM{
				Value: dynamo.Item{"headers": &types.AttributeValueMemberL{Value: []types.AttributeValue{text("x")}}},
			},
			"co_result.headers",
		},
		"unknown attention bits":   {"co_needs_attention", number("256"), "co_needs_attention"},
		"fence beyond 64 bits":     {"co_fence", number("99999999999999999999"), "co_fence"},
		"attempt with an exponent": {"co_attempt", number("1e400"), "co_attempt"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			rec := fullRecord()
			it := mustEncode(t, rec)
			it[c.attribute] = c.value
			if c.value == nil {
				delete(it, c.attribute)
			}
			got, err := dynamo.Decode(rec.Key, it)
			bad, ok := errors.AsType[*ddbinspect.CorruptItemError](err)
			if !ok || bad.Attribute != c.blamed {
				t.Fatalf("got error %v, want a CorruptItemError about %s", err, c.blamed)
			}
			if diff := testdiff.Diff(got, store.Record{}); diff != "" {
				t.Errorf("got a partially decoded record, want the zero value %s", diff)
			}
			if strings.Contains(err.Error(), rec.Key.ID) || strings.Contains(err.Error(), "sleeping") {
				t.Errorf("the error leaks stored data: %v", err)
			}
		})
	}
}

func TestSchemaVersionIsCheckedFirst(t *testing.T) {
	t.Parallel()
	newer := dynamo.Item{
		"co_schema":  &types.AttributeValueMemberN{Value: "2"},
		"co_state":   &types.AttributeValueMemberS{Value: "sleeping"},
		"expires_at": &types.AttributeValueMemberS{Value: "soon"},
	}
	if _, err := dynamo.Decode(store.Key{}, newer); !errors.Is(err, store.ErrNewerSchema) {
		t.Errorf("got %v, want ErrNewerSchema", err)
	}
}

func TestOutOfRangeExpiryIsRejected(t *testing.T) {
	t.Parallel()
	for _, at := range []time.Time{time.Unix(-1, 0), time.Unix(0, 0), time.UnixMilli(1796126400123 * 1000)} {
		rec := fullRecord()
		rec.ExpiresAt = at
		if _, err := dynamo.Encode(&rec); err == nil {
			t.Errorf("ExpiresAt %v was written, although it cannot be read back", at)
		}
	}
}

// The expected sizes follow "DynamoDB item sizes and formats" in the AWS documentation.
func TestSizesFollowTheDocumentedRules(t *testing.T) {
	t.Parallel()
	number := func(s string) types.AttributeValue { return &types.AttributeValueMemberN{Value: s} }
	for name, c := range map[string]struct {
		value types.AttributeValue
		want  int
	}{
		"text counts bytes":          {&types.AttributeValueMemberS{Value: "aü"}, 3},
		"raw bytes":                  {&types.AttributeValueMemberB{Value: []byte{0, 1, 2}}, 3},
		"boolean":                    {&types.AttributeValueMemberBOOL{Value: true}, 1},
		"one digit":                  {number("7"), 2},
		"two digits":                 {number("42"), 2},
		"three digits":               {number("123"), 3},
		"trailing zeros are trimmed": {number("1000000"), 2},
		"digits pair from the right": {number("120"), 3},
		"milliseconds":               {number("1796126400123"), 8},
		"zero":                       {number("0"), 1},
		"negative number":            {number("-42"), 3},
		"empty list":                 {&types.AttributeValueMemberL{}, 3},
		"list": {&types.AttributeValueMemberL{Value: []types.AttributeValue{
			number("7"), &types.AttributeValueMemberS{Value: "ab"},
		}}, 3 + (1 + 2) + (1 + 2)},
		"map": {&types.AttributeValueMemberM{Value: dynamo.Item{"abc": number("7")}}, 3 + 1 + 3 + 2},
	} {
		if got := dynamo.SizeOf(c.value); got != c.want {
			t.Errorf("%s: got %d bytes, want %d", name, got, c.want)
		}
	}
	got, want := dynamo.ItemSize(dynamo.Item{"id": &types.AttributeValueMemberS{Value: "abc"}, "n": number("7")}),
		2+3+1+2
	if got != want {
		t.Errorf("item: got %d bytes, want %d (names plus values)", got, want)
	}
}

func TestEncodeEnforcesSizeLimitIncludingMetadata(t *testing.T) {
	t.Parallel()
	rec := samples()["completed"]
	rec.Key.ID = strings.Repeat("k", 255)
	rec.Result = &store.Result{Body: []byte(strings.Repeat("x", 390<<10))}
	rec.Reason = "x"
	rec.Reason += strings.Repeat("x", dynamo.ItemLimit-dynamo.ItemSize(mustEncode(t, rec)))
	if _, err := dynamo.Encode(&rec); err != nil {
		t.Errorf("item exactly at the size limit: %v", err)
	}
	rec.Result.Body = append(rec.Result.Body, 'x')
	if _, err := dynamo.Encode(&rec); !errors.Is(err, store.ErrTooLarge) {
		t.Errorf("one byte more than the limit: got %v, want ErrTooLarge", err)
	}
	rec = samples()["claimed"]
	rec.Reason = strings.Repeat("x", dynamo.ItemLimit)
	if _, err := dynamo.Encode(&rec); !errors.Is(err, store.ErrTooLarge) {
		t.Errorf("a record without a result: got %v, want ErrTooLarge", err)
	}
}

// Without reserved space, a completed record could be too large to mark its outbox messages as sent.
func TestRecordWithUnsentMessagesKeepsRoomToMarkThemSent(t *testing.T) {
	t.Parallel()
	rec := samples()["sending_much"]
	rec.Reason = "x"
	rec.Reason += strings.Repeat("x", dynamo.ItemLimit-dynamo.ItemSize(mustEncode(t, rec)))
	if _, err := dynamo.Encode(&rec); !errors.Is(err, store.ErrTooLarge) {
		t.Errorf("a full item with unsent messages: got %v, want ErrTooLarge", err)
	}
}

// FuzzRoundTrip checks that a record is unchanged after it is encoded in the wire format and decoded again.
func FuzzRoundTrip(f *testing.F) {
	for _, rec := range samples() {
		var body []byte
		header, has := "", false
		if rec.Result != nil {
			body, has, header = rec.Result.Body, true, rec.Result.Headers["ETag"]
		}
		f.Add(rec.Key.Tenant, rec.Key.Operation, rec.Key.ID, rec.Revision,
			rec.Lease.Owner, rec.Reason, uint8(rec.State), uint8(rec.Recovery.Mode),
			rec.Lease.Fence, rec.Retry.Attempt, rec.Lease.LockedUntil.UnixMilli(), rec.ExpiresAt.Unix(),
			header, body, has)
	}
	f.Fuzz(func(t *testing.T, tenant, operation, id, revision, owner, reason string, state, mode uint8,
		fence int64, attempt int, millis, expires int64, header string, body []byte, has bool,
	) {
		if !utf8.ValidString(tenant + operation + id) {
			t.Skip("keys with invalid UTF-8 are rejected before encoding")
		}
		rec := store.Record{
			Schema: 1, Key: store.Key{Tenant: tenant, Operation: operation, ID: id}, Revision: revision,
			Reason: reason, Fingerprint: reason, State: store.State(state%6) + 1, Imported: !has,
			UnknownEffect: store.UnknownEffect(header),
			Steps: []store.Step{
				{
					Name: header, StartedAt: time.UnixMilli(millis).UTC(),
					State: store.StepState(state % 5), ProviderID: reason,
				},
				{Name: owner, DeclineReason: reason, Epoch: attempt},
			},
			Labels:     map[string]string{header: reason},
			Lease:      store.Lease{Owner: owner, Fence: fence},
			Reconcile:  store.ReconcileLease{Owner: owner},
			Recovery:   store.Recovery{Mode: store.RecoveryMode(mode % 4), Transactional: has},
			Retry:      store.Retry{Attempt: attempt, Restarts: -attempt / 2},
			Downstream: store.Downstream{VoidGeneration: attempt / 2},
			Attention:  store.Attention{Reasons: store.AttentionReason(state)},
		}
		for _, at := range []*time.Time{
			&rec.Lease.LockedUntil, &rec.Lease.HeartbeatAt, &rec.Reconcile.Until, &rec.Attention.At,
			&rec.Retry.FirstAttemptAt, &rec.CreatedAt, &rec.Lease.ClaimedAt,
		} {
			*at = time.UnixMilli(millis).UTC()
			millis++
		}
		if expires > 0 && expires < 100_000_000_000 {
			rec.ExpiresAt = time.Unix(expires, 0).UTC()
		}
		if has {
			rec.Result = &store.Result{
				Status: attempt, ContentType: reason, Omitted: owner,
				Headers: map[string]string{header: reason, owner: id}, Body: body,
			}
		}
		record, err := dynamo.Encode(&rec)
		if err != nil {
			t.Skip("rejected: ", err)
		}
		got, err := dynamo.Decode(rec.Key, fromWire(t, toWire(t, record)))
		if err != nil {
			t.Fatalf("cannot decode the encoded record: %v", err)
		}
		if diff := testdiff.Diff(got, rec); diff != "" {
			t.Errorf("the decoded record differs %s", diff)
		}
	})
}

// FuzzDecode checks that the decoder never panics, and that a successfully decoded record survives another round trip.
func FuzzDecode(f *testing.F) {
	for _, rec := range samples() {
		record, err := dynamo.Encode(&rec)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(toWire(f, record))
	}
	golden, err := filepath.Glob("../../tests/compat/v*/dynamo/*.json")
	if err != nil || len(golden) == 0 {
		f.Fatalf("found no golden items from earlier releases: %v", err)
	}
	for _, name := range golden {
		file, err := os.ReadFile(name)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(file)
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		var raw map[string]json.RawMessage
		if json.Unmarshal(data, &raw) != nil {
			t.Skip("input is not a DynamoDB item")
		}
		it := dynamo.Item{}
		for name, r := range raw {
			v, err := fromWireValue(r)
			if err != nil {
				t.Skip("input is not a DynamoDB item")
			}
			it[name] = v
		}
		key := fullRecord().Key
		rec, err := dynamo.Decode(key, it)
		if err != nil {
			return
		}
		record, err := dynamo.Encode(&rec)
		if err != nil {
			return
		}
		again, err := dynamo.Decode(key, record)
		if diff := testdiff.Diff(again, rec); err != nil || diff != "" {
			t.Errorf("round trip: got error %v, want the same record %s", err, diff)
		}
	})
}

// A later release may store results differently, for example encrypted. Replaying such a result without understanding
// its format would return the wrong data.
func TestResultWithUnknownFieldIsNotReplayed(t *testing.T) {
	t.Parallel()
	rec := store.Record{
		Schema: 1, Key: store.Key{Operation: "pay", ID: "k"}, State: store.StateCompleted, Revision: "r",
		Result: &store.Result{Body: []byte("body")},
		Lease:  store.Lease{Owner: "o"},
	}
	record := mustEncode(t, rec)
	if _, err := dynamo.Decode(rec.Key, record); err != nil {
		t.Fatalf("decoding the unmodified item: %v", err)
	}
	record["co_result"].(*types.AttributeValueMemberM).Value["shredded"] = &types.AttributeValueMemberS{Value: "yes"}
	if _, err := dynamo.Decode(rec.Key, record); !errors.Is(err, store.ErrNewerSchema) {
		t.Errorf("result with an unknown field: got %v, want ErrNewerSchema", err)
	}
}

// Releases with the same schema version can share a table. The older one ignores attributes added by the newer one and
// drops them on its next write, so an attribute that must not be lost requires a new schema version.
func TestUnknownAttributeIsIgnored(t *testing.T) {
	t.Parallel()
	rec := samples()["claimed"]
	record := mustEncode(t, rec)
	record["colour"] = &types.AttributeValueMemberS{Value: "blue"}
	read, err := dynamo.Decode(rec.Key, record)
	if diff := testdiff.Diff(read, rec); err != nil || diff != "" {
		t.Fatalf("got the error %v, want the record %s", err, diff)
	}
	if again := mustEncode(t, read); again["colour"] != nil {
		t.Error("the unknown attribute was written back, want it dropped")
	}
}
