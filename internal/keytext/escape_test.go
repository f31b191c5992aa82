package keytext_test

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/claimonce/claimonce/internal/keytext"
	"github.com/claimonce/claimonce/store"
)

// keyOfFields returns the key derived from a JSON body with the fields a and b, or "" if no key can be derived.
func keyOfFields(t *testing.T, a, b string) string {
	t.Helper()
	read, err := keytext.FromJSONFields([]string{"/0", "/1"})
	if err != nil {
		t.Fatal(err)
	}
	body, err := json.Marshal([]string{a, b})
	if err != nil {
		t.Fatal(err)
	}
	key, _ := read(body)
	return key
}

// These encodings must not change, because stored records depend on them.
func TestEncodingIsPinned(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("a", 300)
	const digestOfLong = ".sha256-mDX6a_TiCpueqBJQYwLpiYJyGmz40srmevVxKb8hrpA"
	for _, c := range []struct{ got, want string }{
		{keytext.Key("re_17.a:b-c"), "re_17.a:b-c"},
		{keytext.Key("Müller #1, 50%20~"), "Müller #1, 50%20~"},
		{keytext.Key("a/b\n"), "a_b_.sha256-JBcUxi9waVszL9E6X-61iyW_jziZoOQdgNLdaJLY-Ho"},
		{keytext.Key(long), long[:204] + digestOfLong},
		{keyOfFields(t, "eu", "café 1"), "eu,café 1"},
		{keyOfFields(t, "a,b", "50%"), "a%2Cb,50%25"},
		{keytext.Tenant("Müller & Co"), "Müller & Co"},
		{keytext.Tenant(long), long[:77] + digestOfLong},
	} {
		if c.got != c.want {
			t.Errorf("got %s, want %s", c.got, c.want)
		}
	}
}

func FuzzDifferentIDsStayDifferentAndValid(f *testing.F) {
	long := strings.Repeat("é", 300)
	f.Add("a b", "a%20b")
	f.Add("a ", "a")
	f.Add("a\n", "a\t")
	f.Add("é", "e\u0301")
	f.Add("\xff", "\ufffd")
	f.Add(long+"a", long+"b")
	f.Add(long, keytext.Key(long))
	f.Add(long, keytext.Tenant(long))
	f.Fuzz(func(t *testing.T, a, b string) {
		key := store.Key{Tenant: keytext.Tenant(a), Operation: "o", ID: keytext.Key(a)}
		if err := key.Validate(); err != nil && a != "" {
			t.Error(err)
		}
		for _, encode := range []func(string) string{keytext.Key, keytext.Tenant} {
			one, other := encode(a), encode(b)
			if again := encode(one); again != one {
				t.Errorf("encoding is not idempotent: %q became %q", one, again)
			}
			if same := a == b || a == other || b == one; (one == other) != same {
				t.Errorf("%q and %q have the same encoding", a, b)
			}
		}
	})
}

func FuzzDifferentFieldsStayDifferent(f *testing.F) {
	f.Add("a,b", "c", "a", "b,c")
	f.Add("a,b", "c", "a%2Cb", "c")
	f.Add("a", "b ", "a", "b\n")
	f.Fuzz(func(t *testing.T, a, b, c, d string) {
		one := keyOfFields(t, a, b)
		if one == "" || !utf8.ValidString(strings.Join([]string{a, b, c, d}, " ")) { // JSON requires UTF-8.
			return
		}
		if (one == keyOfFields(t, c, d)) != (a == c && b == d) {
			t.Errorf("fields (%q, %q) and (%q, %q) produce the same key", a, b, c, d)
		}
	})
}
