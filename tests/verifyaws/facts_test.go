package main

import (
	"errors"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
)

// TestEveryFactHoldsOnAwstest runs each check in a synctest bubble, so its waits take no real time.
func TestEveryFactHoldsOnAwstest(t *testing.T) {
	t.Parallel()
	for _, f := range allFacts() {
		if f.check == nil {
			continue
		}
		t.Run(f.id+" "+f.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				w := newHarness(t).env()
				w.table.create(t.Context(), w)
				err := f.check(t.Context(), w)
				if _, ok := errors.AsType[*skipError](err); err != nil && !ok {
					t.Errorf("%s: %v", f.name, err)
				}
			})
		})
	}
}

// row is one row of a fact table in tests/verifyaws/README.md.
type row struct{ id, says, relied, claimed, check string }

const (
	factsPage      = "README.md"
	recordsHeading = "\n## Records from AWS\n"
)

func readPage(t *testing.T) (text string, rows []row) {
	t.Helper()
	raw, err := os.ReadFile(factsPage)
	if err != nil {
		t.Fatal(err)
	}
	tables, _, _ := strings.Cut(string(raw), recordsHeading)
	for line := range strings.Lines(tables) {
		if cells := strings.Split(strings.Trim(strings.TrimSpace(line), "|"), " | "); strings.HasPrefix(line, "| A") {
			if len(cells) != 5 {
				t.Fatalf("row has %d cells, want 5: %s", len(cells), line)
			}
			for i := range cells {
				cells[i] = strings.TrimSpace(cells[i])
			}
			rows = append(rows, row{cells[0], cells[1], cells[2], cells[3], cells[4]})
		}
	}
	if len(rows) == 0 {
		t.Fatalf("got no rows in %s, want the tables of facts", factsPage)
	}
	return string(raw), rows
}

func TestReadmeAndProgramListTheSameFacts(t *testing.T) {
	t.Parallel()
	_, rows := readPage(t)
	all := allFacts()
	if len(rows) != len(all) {
		t.Errorf("the README lists %d facts, but the program has %d", len(rows), len(all))
	}
	for i := range min(len(rows), len(all)) {
		want := "`" + all[i].name + "`"
		if all[i].check == nil {
			want = "not checked: " + all[i].noCheckReason
		}
		if rows[i].id != all[i].id || rows[i].check != want {
			t.Errorf("README row %d is %s with check %q, but the program has %s with %q",
				i, rows[i].id, rows[i].check, all[i].id, want)
		}
	}
}

func TestEveryFactListsItsSourceAndDependentCode(t *testing.T) {
	t.Parallel()
	text, rows := readPage(t)
	used := regexp.MustCompile(`\[([a-z-]+)\]`)
	for _, r := range rows {
		if r.says == "" || r.relied == "" {
			t.Errorf("%s: got fact %q, relied on by %q; want both columns filled in", r.id, r.says, r.relied)
		}
		names := used.FindAllStringSubmatch(r.claimed, -1)
		if len(names) == 0 && !strings.Contains(r.claimed, "observed only") {
			t.Errorf("%s: source %q does not link to any documentation", r.id, r.claimed)
		}
		for _, name := range names {
			if !strings.Contains(text, "\n["+name[1]+"]: https://docs.aws.amazon.com/") {
				t.Errorf("%s: link [%s] has no AWS documentation URL", r.id, name[1])
			}
		}
	}
}

func TestEveryFactCitesEvidenceOrIsListedAsUnconfirmed(t *testing.T) {
	t.Parallel()
	text, rows := readPage(t)
	_, records, _ := strings.Cut(text, recordsHeading)
	_, without, _ := strings.Cut(records, "**We found no record for**")
	without, _, _ = strings.Cut(without, ".")
	for _, r := range rows {
		cited, listed := strings.Contains(records, "\n| "+r.id+" | ["), strings.Contains(without+",", r.id+",")
		if cited == listed {
			t.Errorf("%s: either cite a record, or list it after \"We found no record for\"", r.id)
		}
	}
}

// The README's "relied on by" column must not contain stale references. A reference is either a path from the
// repository root, or a file or identifier in the directory of the preceding path.
func TestReadmeCodeReferencesExist(t *testing.T) {
	t.Parallel()
	_, rows := readPage(t)
	quoted := regexp.MustCompile("`([^`]+)`")
	code := regexp.MustCompile(`^[A-Za-z]+$`)
	for _, r := range rows {
		folder := ""
		for _, m := range quoted.FindAllStringSubmatch(r.relied, -1) {
			name := m[1]
			switch {
			case strings.Contains(name, "/"):
				if _, err := os.Stat("../../" + name); err != nil {
					t.Errorf("%s: %v", r.id, err)
				}
				folder = name
				if strings.Contains(path.Base(name), ".") {
					folder = path.Dir(name)
				}
			case strings.HasSuffix(name, ".go"):
				if _, err := os.Stat("../../" + folder + "/" + name); err != nil {
					t.Errorf("%s: %v", r.id, err)
				}
			case code.MatchString(name) && name != "consumer" && name != "dedupe" && !contains(t, folder, name):
				t.Errorf("%s: the code in %s does not contain %s", r.id, folder, name)
			}
		}
	}
}

// contains reports whether word appears in any non-test Go file in folder.
func contains(t *testing.T, folder, word string) bool {
	t.Helper()
	files, err := filepath.Glob("../../" + folder + "/*.go")
	if err != nil || len(files) == 0 {
		t.Fatalf("%s: %d files, %v", folder, len(files), err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.HasSuffix(file, "_test.go") && strings.Contains(string(text), word) {
			return true
		}
	}
	return false
}

func TestFactIDsAndNamesAreUnique(t *testing.T) {
	t.Parallel()
	taken := map[string]bool{}
	for _, f := range allFacts() {
		for _, name := range []string{f.id, f.name} {
			if name != "" && taken[name] {
				t.Errorf("duplicate ID or name %s", name)
			}
			taken[name] = true
		}
		if (f.check == nil) != (f.noCheckReason != "") || (f.check == nil) != (f.name == "") {
			t.Errorf("%s: want either a named check or a reason for having none; got name %q, reason %q",
				f.id, f.name, f.noCheckReason)
		}
	}
}
