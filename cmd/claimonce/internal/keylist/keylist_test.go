package keylist_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/csvcell"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/keylist"
	"github.com/claimonce/claimonce/store"
)

func TestKeyListAcceptsPlainLinesAndCSV(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ text, tenant, want string }{
		{"", "", ""},
		{"\uFEFFa\r\n\r\n b \r\na\n", "", "/a[] /b[]"},
		{"a\rb\r", "", "/a[] /b[]"},
		{"tenant,key\racme,a\r", "", "acme/a[]"},
		{"may_have_effect\n", "", "/may_have_effect[]"},
		{"1.2345678e+07\n441E15\nSIZE+15\n", "", "/1.2345678e+07[] /441E15[] /SIZE+15[]"},
		{"w52/ann@example.com\n", "acme", "acme/w52/ann@example.com[]"},
		{"tenant,key\nacme,a\n,a\nacme,\"b,7\"\n", "", "acme/a[] /a[] acme/b,7[]"},
		{"\uFEFFKey;Note;Tenant;\na;;;\n", "acme", "acme/a[]"},
		{"a\n\uFEFFb\n", "", "/a[] /b[]"},
		{"tenant,key,steps\n,a,pay/1 pay/2\n,b,\n,a,pay/3\n", "", "/a[pay/1 pay/2 pay/3] /b[]"},
	} {
		entries, err := keylist.Parse(strings.NewReader(c.text), keylist.Options{Operation: "refund", Tenant: c.tenant})
		var got []string
		for _, e := range entries {
			got = append(got, fmt.Sprint(e.Key.Tenant, "/", e.Key.ID, e.Steps))
		}
		if err != nil || strings.Join(got, " ") != c.want {
			t.Errorf("%q: got %q and %v, want %q", c.text, got, err, c.want)
		}
	}
}

func TestAMalformedLineRejectsTheWholeKeyList(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"order-16\norder-1":          "may be truncated",
		"tenant,key\nacme,order-1":   "may be truncated",
		"4:acme6:refundo1\n":         "full id",
		"tenant,key\n,0:6:refunda\n": "full id",
		"a\nacme,b\n":                "line 2: the line looks like CSV",
		"a\n\nb c\n":                 "line 3: the line looks like CSV",
		"a\n\nb\u200b\n":             "line 3: idempotency_key_malformed",
		"tenant,key\n,\"a \"\n":      "line 2: idempotency_key_malformed",
		"escaped:50=25off\n":         "line 1: the value is escaped",
		"a\n\"b\"\n":                 "line 2: the line looks like CSV or JSON",
		`{"S":"refund-17"}` + "\n":   "line 1: the line looks like CSV or JSON",
		`{"id":"0:1:ab"}` + "\n":     "exported records",
		"key;may_have_effect\n":      "exported records",
		"tenant,key\nacme,\n":        "line 2: idempotency_key_missing",
		"tenant,key\nother,a\n":      `line 2: the tenant is not "acme"`,
		"tenant,key\n,a\nb\n":        "line 3: the row has 1 cells",
		"a\x00\n\x00":                "UTF-16",
		"a\ngr\xf6\xdfe\n":           "line 2: the text is not in UTF-8",
		"tenant,key\nM\xfcller,a\n":  "line 2: the text is not in UTF-8",
		"gr\uFFFDe\n":                "line 1: the text is not in UTF-8",
		"'order-17\n":                "begins or ends with a space or a quote",
		"tenant,key\n,a;'=1\n":       "line 2: a CSV export adds an apostrophe",
	} {
		got, err := keylist.Parse(strings.NewReader(text), keylist.Options{Operation: "refund", Tenant: "acme"})
		if got != nil || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v and %v, want only the error %q", text, got, err, want)
		}
	}
}

func TestKeyListRejectsADatabasesNull(t *testing.T) {
	t.Parallel()
	for _, text := range []string{"tenant,key\nNULL,order-17\n", "tenant\tkey\n\\N\torder-17\n", "order-17\nNULL\n"} {
		const want = "line 2: the value is a database's NULL"
		got, err := keylist.Parse(strings.NewReader(text), keylist.Options{Operation: "refund"})
		if got != nil || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v and %v, want only the error %q", text, got, err, want)
		}
	}
}

func TestKeyListRejectsValuesThatASpreadsheetHasRounded(t *testing.T) {
	t.Parallel()
	for _, text := range []string{
		"order-17\n4.41E+15\n", "order-17\n4E+15\n", "tenant;key\nacme;4,41E+15\n", "tenant,key\n4.41E+15,order-17\n",
	} {
		const want = "line 2: a spreadsheet has rounded"
		got, err := keylist.Parse(strings.NewReader(text), keylist.Options{Operation: "refund"})
		if got != nil || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v and %v, want only the error %q", text, got, err, want)
		}
	}
}

func TestKeyListRejectsAColumnThatWouldBeIgnored(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"tenant,key,status\n,a,paid\n,b,failed\n":        `the column "status" would be ignored`,
		"tenant,key,step\n,a,pay\n":                      `the column "step" would be ignored`,
		"tenant,key,\n,a,\n,b,failed\n":                  "column 3 would be ignored",
		"tenant,key\n,a\ntenant,key,status\n,b,failed\n": `the column "status" would be ignored`,
		"tenant,key\n,a\ntenant,key,steps\n,b,pay\n":     `the column "steps" would be ignored`,
	} {
		got, err := keylist.Parse(strings.NewReader(text), keylist.Options{Operation: "refund"})
		if got != nil || err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v and %v, want only the error %q", text, got, err, want)
		}
	}
}

func TestKeyListReadsBackKeysCopiedFromACSVExport(t *testing.T) {
	t.Parallel()
	for _, want := range []store.Key{
		{ID: "-NxQ3fK9aB"}, {ID: "+a"}, {ID: "-17"}, {ID: "o'-clock"}, {Tenant: "@acme", ID: "=1"},
	} {
		want.Operation = "refund"
		text := csvcell.EscapeFormula(want.ID) + "\n"
		if want.Tenant != "" {
			text = "tenant,key\n" + csvcell.EscapeFormula(want.Tenant) + "," + text
		}
		got, err := keylist.Parse(strings.NewReader(text), keylist.Options{Operation: "refund", Tenant: want.Tenant})
		if err != nil || len(got) != 1 || got[0].Key != want {
			t.Errorf("%q: got %v and %v, want the key %q", text, got, err, want.ID)
		}
	}
}

func TestKeyListRoundTrips(t *testing.T) {
	t.Parallel()
	key := func(tenant, id string) store.Key { return store.Key{Tenant: tenant, Operation: "refund", ID: id} }
	for _, keys := range [][]store.Key{
		nil,
		{key("", "a"), key("", "b#1")},
		{key("", `a"b`)},
		{key("", "tenant,key"), key("", "a")},
		{key(`Ann "A", Ltd`, "a"), key("", "a")},
	} {
		var text strings.Builder
		if err := keylist.Write(&text, keys); err != nil {
			t.Fatal(err)
		}
		entries, err := keylist.Parse(strings.NewReader(text.String()), keylist.Options{Operation: "refund"})
		same := func(e keylist.Entry, k store.Key) bool { return e.Key == k }
		if err != nil || !slices.EqualFunc(entries, keys, same) {
			t.Errorf("%q: got %v and %v, want %v", text.String(), entries, err, keys)
		}
	}
}
