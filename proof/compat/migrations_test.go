package compat_test

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/postgres/audittrail"
)

// A database that has run a migration never runs it again, so a change of its file would reach only new databases.
// Some tools also refuse a file whose checksum has changed, so even the comments are pinned.
func TestShippedMigrationsNeverChange(t *testing.T) {
	t.Parallel()
	for table, files := range map[string]fs.FS{"records": postgres.Migrations(), "audit": audittrail.Migrations()} {
		pins, err := filepath.Glob("v*/migrations/" + table + "/*")
		need(t, err)
		var pinned []string
		for _, pin := range pins {
			name := filepath.Base(pin)
			pinned = append(pinned, name)
			want, err := os.ReadFile(pin)
			need(t, err)
			if got, err := fs.ReadFile(files, name); err != nil || !bytes.Equal(got, want) {
				t.Errorf("%s differs from %s (%v): undo the change, and add a migration", name, pin, err)
			}
		}
		shipped, err := fs.Glob(files, "*")
		need(t, err)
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
