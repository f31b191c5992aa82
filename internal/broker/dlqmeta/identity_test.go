package dlqmeta_test

import (
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
	"github.com/claimonce/claimonce/store"
)

// If the identity attribute were too long or contained invalid characters, the broker would reject the whole dead
// letter.
func TestEncodedIdentityIsShortAndValidForSQS(t *testing.T) {
	t.Parallel()
	long, scope := strings.Repeat("<", 100_000), strings.Repeat("<", store.MaxScopeLength)
	for _, key := range []store.Key{
		{Tenant: "\uffff", Operation: "refund", ID: "\ufffe"},
		{Tenant: long, Operation: "refund", ID: "k"},
		{Operation: "refund", ID: long},
		{Tenant: scope, Operation: scope, ID: long[:store.MaxKeyLength]},
	} {
		id := dlqmeta.IdentityOf(key, "owner")
		id.CreatedAt = time.Date(10_000, 1, 1, 0, 0, 0, 0, time.UTC)
		text := id.String()
		if len(text) > 4<<10 || strings.ContainsAny(text, "\ufffe\uffff") ||
			dlqmeta.ParseIdentity(text).Key() != id.Key() {
			t.Errorf("got %d bytes, %.200q, want short text that SQS accepts and that keeps the key", len(text), text)
		}
	}
}

func TestMatchesLastRunRequiresSameNonEmptyOwner(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		sealed, owner string
		want          bool
	}{{"a", "a", true}, {"a", "b", false}, {"", "a", false}, {"", "", false}} {
		rec := store.Record{Lease: store.Lease{Owner: c.owner}}
		if got := dlqmeta.IdentityOf(store.Key{}, c.sealed).MatchesLastRun(rec); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}
