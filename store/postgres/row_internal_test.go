package postgres

import (
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/internal/fieldtest"
)

// Future versions must stay compatible with rows written by v0.1: they must derive the same row IDs, decode the
// records, and encode them identically.
func TestVersion01RowsRoundTrip(t *testing.T) {
	t.Parallel()
	wantRowsToRoundTrip(t, "v0.1", map[string]store.AttentionReason{
		"exhausted": store.AttentionExhausted, "unknown": store.AttentionUnknown,
		"declined": store.AttentionUnknown | store.AttentionDeclined, "refused": store.AttentionUnavailable,
	})
}

func TestRowsOfAbad6f63RoundTrip(t *testing.T) {
	t.Parallel()
	wantRowsToRoundTrip(t, "abad6f63", map[string]store.AttentionReason{
		"exhausted": store.AttentionExhausted, "unknown-paid": store.AttentionUnknown,
	})
}

func TestRowsOf840291c8RoundTrip(t *testing.T) {
	t.Parallel()
	wantRowsToRoundTrip(t, "840291c8", map[string]store.AttentionReason{
		"old-ordered-paid": store.AttentionUnknown, "confirming-unpaid": store.AttentionUnknown,
	})
}

func TestRowsOf829c3029bRoundTrip(t *testing.T) {
	t.Parallel()
	wantRowsToRoundTrip(t, "829c3029b", map[string]store.AttentionReason{
		"ordered-paid": store.AttentionUnknown, "exhausted": store.AttentionExhausted,
	})
}

// wantRowsToRoundTrip also checks the attention reasons of the given keys, because they are stored as numbers.
func wantRowsToRoundTrip(t *testing.T, version string, attention map[string]store.AttentionReason) {
	t.Helper()
	var rows []struct {
		ID, Key        string
		NeedsAttention bool       `json:"needs_attention"`
		AwaitsRelay    bool       `json:"awaits_relay"`
		ClaimedAt      *time.Time `json:"claimed_at"`
		ExpiresAt      *time.Time `json:"expires_at"`
		Record         json.RawMessage
	}
	data, err := os.ReadFile("../../tests/compat/" + version + "/postgres-rows.json")
	if err != nil || json.Unmarshal(data, &rows) != nil || len(rows) == 0 {
		t.Fatalf("failed to load the rows of %s: %v", version, err)
	}
	for _, row := range rows {
		rec, err := decodeRecord(row.Record)
		if want, ok := attention[row.Key]; err != nil || rec.Validate() != nil || ok && rec.Attention.Reasons != want {
			t.Fatalf("%s: got attention %d, %v, %v", row.Key, rec.Attention.Reasons, err, rec.Validate())
		}
		got, _ := columnValues(rec)
		got[0] = fmt.Sprintf(`\x%x`, got[0])
		got[1] = json.RawMessage(fmt.Sprint(got[1]))
		want := []any{row.ID, row.Record, row.NeedsAttention, row.AwaitsRelay, row.ClaimedAt, row.ExpiresAt}
		if diff := testdiff.Diff(normalizeJSON(got), normalizeJSON(want)); diff != "" {
			t.Errorf("%s: the columns differ %s", row.Key, diff)
		}
	}
}

// normalizeJSON round-trips columns through JSON so that comparisons ignore differences introduced by jsonb, such as
// key order.
func normalizeJSON(columns []any) (v any) {
	text, _ := json.Marshal(columns)
	_ = json.Unmarshal(text, &v)
	return v
}

// The DynamoDB store has an equivalent test, which ensures that both stores use the same field names.
func TestJSONFieldNamesMatchStoredTags(t *testing.T) {
	t.Parallel()
	for path, rec := range fieldtest.RecordPerField(t) {
		if document := toJSON(reflect.ValueOf(rec)); !hasMember(document, path) {
			t.Errorf("got document %v, want it to contain field %s", document, path)
		}
	}
}

func TestEveryStoredNameIsPinned(t *testing.T) {
	t.Parallel()
	var pinned []any
	for _, file := range []string{
		"v0.1/postgres", "additions/postgres", "additions/postgres-search-lag", "additions/postgres-max-search-lag",
		"additions/postgres-missed-payment",
	} {
		var record any
		data, err := os.ReadFile("../../tests/compat/" + file + ".json")
		if err != nil || json.Unmarshal(data, &record) != nil {
			t.Fatalf("failed to load the record in %s: %v", file, err)
		}
		pinned = append(pinned, record)
	}
	for path := range fieldtest.RecordPerField(t) {
		if !slices.ContainsFunc(pinned, func(record any) bool { return hasMember(record, path) }) {
			t.Errorf("no pinned record sets %s: restore the tag, or pin a new field for the next version", path)
		}
	}
}

// hasMember reports whether v has a value at a dotted path such as "steps.name". In an array, it looks only at the
// first element.
func hasMember(v any, path string) bool {
	if path == "" {
		return v != nil
	}
	if list, ok := v.([]any); ok {
		v = list[0]
	}
	object, _ := v.(map[string]any)
	name, rest, _ := strings.Cut(path, ".")
	return hasMember(object[name], rest)
}
