package keyescape_test

import (
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/idempotency/keyescape"
	"github.com/claimonce/claimonce/store"
)

// Stored records depend on these texts.
func TestEncodingIsPinned(t *testing.T) {
	long := strings.Repeat("a", 300)
	for got, want := range map[string]string{
		keyescape.EncodeKey("re_17.a:b-c"):             "re_17.a:b-c",
		keyescape.EncodeKey("jo+1@example.com/x="):     "jo+1@example.com/x=",
		keyescape.EncodeKey("a b,%~\xff"):              "a%20b%2C%25%7E%FF",
		keyescape.EncodeKey("eu", "Müller"):            "eu,M%C3%BCller",
		keyescape.EncodeKey(long):                      long[:211] + "~mDX6a_TiCpueqBJQYwLpiYJyGmz40srmevVxKb8hrpA",
		keyescape.EncodeTenant("Müller & Co\n"):        "Müller & Co%0A",
		keyescape.SanitizeOutboxKey("re_17.a:b-c", ""): "re_17.a:b-c",
		keyescape.SanitizeOutboxKey("a/b", "/"):        "a/b",
		keyescape.SanitizeOutboxKey("a/b", ""):         "a_b.sha256-wUzdwDP2S53qgOpnXPKAoBXmclFgkKViZ4EVPcaP6hE",
		keyescape.SanitizeOutboxKey(long, ""): long[:204] +
			".sha256-mDX6a_TiCpueqBJQYwLpiYJyGmz40srmevVxKb8hrpA",
		keyescape.EncodeTenant(long): long[:84] + "~mDX6a_TiCpueqBJQYwLpiYJyGmz40srmevVxKb8hrpA",
	} {
		if got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func FuzzDifferentIDsStayDifferentAndValid(f *testing.F) {
	long := strings.Repeat("é", 200)
	for _, seed := range [][4]string{
		{"a,b", "c", "a", "b,c"},
		{"a b", "c", "a%20b", "c"},
		{"\xff", "c", "\ufffd", "c"},
		{"\u202e\u061c\u0085", "c", "\x00", "c"},
		{long + "a", "c", long + "b", "c"},
		{"x" + long, "c", keyescape.EncodeTenant("x" + long), "c"},
	} {
		f.Add(seed[0], seed[1], seed[2], seed[3])
	}
	f.Fuzz(func(t *testing.T, a, b, c, d string) {
		one := store.Key{Tenant: keyescape.EncodeTenant(a), Operation: "o", ID: keyescape.EncodeKey(a, b)}
		if err := one.Validate(keyescape.ExtraCharacters); err != nil {
			t.Error(err)
		}
		if (one.Tenant == keyescape.EncodeTenant(c)) != (a == c) ||
			(one.ID == keyescape.EncodeKey(c, d)) != (a == c && b == d) {
			t.Errorf("%q, %q and %q, %q are not told apart", a, b, c, d)
		}
	})
}

func FuzzOutboxKeysStayDifferentAndValid(f *testing.F) {
	long := strings.Repeat("é", 300)
	f.Add("a@b", "a_b")
	f.Add("a@b", "a/b")
	f.Add("a b", "a%20b")
	f.Add("\xff", "\ufffd")
	f.Add(long+"a", long+"b")
	f.Add("a@b", keyescape.SanitizeOutboxKey("a@b", ""))
	f.Add(long, keyescape.SanitizeOutboxKey(long, ""))
	f.Fuzz(func(t *testing.T, a, b string) {
		key := store.Key{Operation: "o", ID: keyescape.SanitizeOutboxKey(a, "")}
		if err := key.Validate(""); err != nil {
			t.Error(err)
		}
		if again := keyescape.SanitizeOutboxKey(key.ID, ""); again != key.ID {
			t.Errorf("%q became %q at the next hop", key.ID, again)
		}
		other := keyescape.SanitizeOutboxKey(b, "")
		if same := a == b || a == other || b == key.ID; (key.ID == other) != same {
			t.Errorf("%q and %q are not told apart", a, b)
		}
	})
}
