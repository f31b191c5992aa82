package dynamo_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"

	"github.com/claimonce/claimonce/internal/testkit/testdiff"
	"github.com/claimonce/claimonce/store/dynamo"
	"github.com/claimonce/claimonce/store/internal/fieldtest"
)

// Two releases run side by side during a rolling deploy. Items of schema 1 must therefore always be readable, and their
// encoding must not change as long as the schema version is 1.
func TestSchema1ItemsMatchGoldenFiles(t *testing.T) {
	t.Parallel()
	for name, rec := range samples() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			got := toWire(t, mustEncode(t, rec))
			files, _ := filepath.Glob("../../tests/compat/*/dynamo/" + name + ".json")
			if len(files) != 1 {
				t.Fatalf("got the files %q, want one with this item:\n%s", files, got)
			}
			want, err := os.ReadFile(files[0])
			if err != nil {
				t.Fatal(err)
			}
			if string(got) != string(want) {
				t.Errorf("an item of schema 1 is now written as\n%s\nwant\n%s", got, want)
			}
			read, err := dynamo.Decode(rec.Key, fromWire(t, want))
			if diff := testdiff.Diff(read, rec); err != nil || diff != "" {
				t.Errorf("decoding the golden item: got error %v, want the original record %s", err, diff)
			}
		})
	}
}

// If a field were missing from all golden items, a change to its type or unit would go unnoticed.
func TestEveryFieldIsInAPinnedItem(t *testing.T) {
	t.Parallel()
	var pinned strings.Builder
	for _, rec := range samples() {
		pinned.Write(toWire(t, mustEncode(t, rec)))
	}
	for path := range fieldtest.RecordPerField(t) {
		name := path[strings.LastIndex(path, ".")+1:]
		if !regexp.MustCompile(`"(co_)?` + name + `":`).MatchString(pinned.String()) {
			t.Errorf("no pinned item sets %s", path)
		}
	}
}

// The Terraform module also writes the active region item. A release that failed to find it would allow a standby
// region to make payments.
func TestActiveRegionItemFromV01IsReadable(t *testing.T) {
	withGlobalTable(t, func(g *globalTable) {
		pinned, err := os.ReadFile("../../tests/compat/v0.1/dynamo-region.json")
		if err != nil {
			g.Fatal(err)
		}
		put := &dynamodb.PutItemInput{TableName: new("claimonce"), Item: fromWire(g.T, pinned)}
		if _, err := g.client(east).PutItem(g.Context(), put); err != nil {
			g.Fatal(err)
		}
		if got, err := g.storeIn(west).ActiveRegion(g.Context()); got != east || err != nil {
			g.Errorf("got the region %q and the error %v, want %s", got, err, east)
		}
	})
}
