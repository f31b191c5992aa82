package storetest

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"

	"github.com/claimonce/claimonce/store"
)

func keyEncodingRules() []storeRule {
	return []storeRule{
		{"ids", "The id of a record encodes tenant, operation and key without ambiguity.", testIDsUnambiguous},
		{
			"ids at random",
			"The id of a record encodes tenant, operation and key without ambiguity, " +
				"wherever one part ends and the next begins.",
			testRandomIDs,
		},
		{
			"keys that are no UTF-8",
			"Keys are stored unchanged. A key that is not UTF-8 may instead be rejected with ErrMalformedKey.",
			testInvalidUTF8Keys,
		},
		{
			"key of another",
			"CompareAndSwap writes next only under next.Key, and rejects a call with any other key.",
			testWrongKeyRejected,
		},
	}
}

// confusableKeys returns distinct keys, derived from k, that a naive encoding would map to the same ID.
func confusableKeys(k string) []store.Key {
	keys := []store.Key{
		{Tenant: "acme", Operation: "refund", ID: k},
		{Tenant: "evil", Operation: "refund", ID: k},
		{Operation: "refund", ID: k},
		{Tenant: "acme", Operation: "payout", ID: k},
		{Tenant: "refund", Operation: "acme", ID: k},
		{Tenant: k, Operation: "refund", ID: "acme"},
		{Tenant: "acmer", Operation: "efund", ID: k},
		{Tenant: "acme", Operation: "refun", ID: "d" + k},
		{Tenant: "acm", Operation: "erefund", ID: k},
		{Operation: "acme", ID: "refund" + k},
		{Operation: "acmerefund", ID: k},
		{Tenant: "acme6:refund", Operation: "refund", ID: k},
		{Operation: "acme", ID: "6:refund" + k},
		{Operation: "4:acme6:refund", ID: k},
		{Operation: "refund", ID: "acme" + k},
		{Tenant: "a/", Operation: "b", ID: k},
		{Tenant: "a", Operation: "/b", ID: k},
		{Tenant: "~", Operation: "refund", ID: k},
		{Tenant: "default", Operation: "refund", ID: k},
		{Tenant: "null", Operation: "refund", ID: k},
	}
	for _, sep := range []string{"/", ":", "#", "|", ",", "\x00", "\x1f", "%", "_", "-", ".", " "} {
		keys = append(
			keys,
			store.Key{Tenant: "a" + sep + "b", Operation: "c", ID: k},
			store.Key{Tenant: "a", Operation: "b" + sep + "c", ID: k},
			store.Key{Tenant: "a", Operation: "b", ID: "c" + sep + k},
			store.Key{Operation: "a", ID: "b" + sep + "c" + sep + k},
		)
	}
	// Common escapes for separators.
	escapes := []string{
		"%2F", "%2f", "%3A", "%23", "%7C", "%2C", "%00", "%25", `\/`, `\:`, `\\`, "//", "::", "##", "__", "/:", "%%",
	}
	for _, escaped := range escapes {
		keys = append(
			keys,
			store.Key{Tenant: "a" + escaped + "b", Operation: "c", ID: k},
			store.Key{Tenant: "a", Operation: "b", ID: "c" + escaped + k},
		)
	}
	for _, id := range []string{
		strings.ToUpper(k), strings.ToLower(k), " " + k, k + " ",
		k + "\t", k + "\x00", "\ufeff" + k, k[1:], k[:len(k)-1], k + "0", "0" + k,
		"é" + k, "e\u0301" + k, "É" + k, "%41" + k, "A" + k, `\u0041` + k,
		"ß" + k, "ss" + k, "i" + k, "ı" + k, "Ａ" + k, "\ufffd" + k,
	} {
		keys = append(keys, store.Key{Tenant: "acme", Operation: "refund", ID: id})
	}
	for _, scope := range []string{"Acme", "ACME", "acme ", " acme", "acme\x00", "ácme", "a\u0301cme"} {
		keys = append(
			keys,
			store.Key{Tenant: scope, Operation: "refund", ID: k},
			store.Key{Tenant: "acme", Operation: scope, ID: k},
		)
	}
	// These differ only beyond the point where a short column would truncate them.
	long := strings.Repeat("x", store.MaxScopeLength-1)
	for _, end := range []string{"y", "z"} {
		keys = append(
			keys,
			store.Key{Tenant: long + end, Operation: "refund", ID: k},
			store.Key{Tenant: "acme", Operation: long + end, ID: k},
			store.Key{
				Tenant: "acme", Operation: "refund", ID: k + strings.Repeat("x", store.MaxKeyLength-1-len(k)) + end,
			},
		)
	}
	return keys
}

func testIDsUnambiguous(r *ruleTester) { r.wantKeysDistinct(confusableKeys("k" + rand.Text() + "k")) }

// testRandomIDs builds keys by splitting one random string, full of separators, into three parts at varying positions.
func testRandomIDs(r *ruleTester) {
	const alphabet = "aA01:/#|,\\%._- \x00"
	random := r.newRand(0)
	var text strings.Builder
	for range 14 {
		text.WriteByte(alphabet[random.IntN(len(alphabet))])
	}
	var keys []store.Key
	suffix, s := rand.Text(), text.String()
	for tenant := range 8 {
		for end := tenant + 1; end < min(tenant+8, len(s)); end++ {
			keys = append(keys, store.Key{Tenant: s[:tenant], Operation: s[tenant:end], ID: s[end:] + suffix})
		}
	}
	r.wantKeysDistinct(keys)
}

// wantKeysDistinct writes a record under each key, then checks that each is still there.
func (r *ruleTester) wantKeysDistinct(keys []store.Key) {
	stores := r.openStoreHandles(2)
	recs := map[store.Key]store.Record{}
	for _, key := range keys {
		if _, seen := recs[key]; seen {
			r.fatalf("storetest generated the key %s twice", formatKey(key))
		}
		rec := claimedRecord(key)
		current, err := stores[0].CompareAndSwap(r.ctx, key, store.AbsentAt(fixedTime()), rec)
		switch {
		case errors.Is(err, store.ErrConflict):
			r.errorf("key %s is new, but collides with the record of key %s", formatKey(key), formatKey(current.Key))
			continue
		case err != nil:
			r.errorf("key %s: CompareAndSwap on a new key: got error %q, want success", formatKey(key), err)
			continue
		}
		recs[key] = rec
	}
	for key, rec := range recs {
		if d := diffRecords(stores[1].mustLoad(key), rec); d != "" {
			r.errorf("key %s: Load returned a different record: %s", formatKey(key), d)
		}
	}
}

// formatKey formats a key in full, which is safe for test keys.
func formatKey(k store.Key) string { return fmt.Sprintf("(%q, %q, %q)", k.Tenant, k.Operation, k.ID) }

func testInvalidUTF8Keys(r *ruleTester) {
	s := r.open()
	suffix := rand.Text()
	for _, bad := range []string{"\xff", "\xfe", "caf\xe9", "\xed\xa0\x80", "\xc0\xaf", "\xf0\x9f"} {
		for _, key := range []store.Key{
			{Tenant: "acme", Operation: "refund", ID: bad + suffix},
			{Tenant: bad, Operation: "refund", ID: suffix},
			{Tenant: "acme", Operation: bad, ID: suffix},
		} {
			rec := claimedRecord(key)
			_, err := s.CompareAndSwap(r.ctx, key, store.AbsentAt(fixedTime()), rec)
			stored, loadErr := s.Load(r.ctx, key)
			switch {
			case err == nil && loadErr == nil:
				if d := diffRecords(stored, rec); d != "" {
					r.errorf("key %s did not round-trip: %s", formatKey(key), d)
				}
			case !errors.Is(err, store.ErrMalformedKey) || !errors.Is(loadErr, store.ErrMalformedKey):
				r.errorf("key %s: got error %v from CompareAndSwap and %v from Load, "+
					"want both nil or both ErrMalformedKey",
					formatKey(key), err, loadErr)
			}
		}
	}
}

func testWrongKeyRejected(r *ruleTester) {
	s := r.open()
	ownKey, otherKey := newKey(), newKey()
	for what, key := range map[string]store.Key{
		"another ID": otherKey, "another tenant": {Tenant: "evil", Operation: ownKey.Operation, ID: ownKey.ID},
		"no tenant": {Operation: ownKey.Operation, ID: ownKey.ID},
	} {
		_, err := s.CompareAndSwap(r.ctx, key, store.AbsentAt(fixedTime()), claimedRecord(ownKey))
		if err == nil || errors.Is(err, store.ErrConflict) {
			r.errorf("CompareAndSwap under a key that does not match the record's (%s): got error %v, "+
				"want one that is not a conflict",
				what, err)
		}
		s.wantStored("the key argument, after a key mismatch", key, store.Record{})
		s.wantStored("the record's own key, after a key mismatch", ownKey, store.Record{})
	}
	s.mustSwap(store.AbsentAt(fixedTime()), claimedRecord(ownKey)) // the record must be accepted under its own key
}
