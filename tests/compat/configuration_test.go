package compat_test

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/testdiff"
)

const configurationPage = "../../docs/configuration.md"

// notConfiguration lists the structs that have defaults, but configure no part of an application.
var notConfiguration = []string{
	"admin.BatchOptions", "admin.KeyList", "admin.Statement", "store.OutboxMessage", // arguments of one call
	"consumertest.Worker", "localtest.Stack", "adaptertest.Harness", "storetest.Harness", "awstest.Fault", // test kits
}

var (
	// defaultSentence matches "Default 16.", "Default: none.", "Required." and "Required without Routes.".
	defaultSentence = regexp.MustCompile(`(?:Default:? (.+?)|(Required.*?))\.(?: |$)`)
	generatedTable  = regexp.MustCompile(`(?s)<!-- settings: (\S+) -->\n.*?<!-- end -->`)
)

// A setting is an exported field of a config struct.
type setting struct {
	name, goType string
	defaultValue string // empty if the comment states none
	purpose      string // the comment's first paragraph, without the default
	hasMore      bool   // The comment has further paragraphs.
}

// It is not parallel, because with -rewrite it writes the page that other tests read.
func TestConfigurationPageListsEverySetting(t *testing.T) {
	structs, page := configStructs(t), readFile(t, configurationPage)
	for name, settings := range structs {
		if marker := "<!-- settings: " + name + " -->"; !strings.Contains(page, marker) {
			t.Errorf("add %s and <!-- end --> to docs/configuration.md, and run make golden", marker)
		}
		for _, s := range settings {
			if s.defaultValue == "" || s.purpose == "" {
				t.Errorf(`%s.%s: its comment must begin with a purpose, and "Default: …" or "Required."`, name, s.name)
			}
		}
	}
	want := generatedTable.ReplaceAllStringFunc(page, func(table string) string {
		name := generatedTable.FindStringSubmatch(table)[1]
		if structs[name] == nil {
			t.Errorf("docs/configuration.md lists %s, which is not a config struct", name)
		}
		return renderTable(name, structs[name])
	})
	if *rewrite {
		if err := os.WriteFile(configurationPage, []byte(want), 0o600); err != nil {
			t.Fatal(err)
		}
	} else if diff := testdiff.Diff(page, want); diff != "" {
		t.Errorf("docs/configuration.md differs from the doc comments; run make golden:\n%s", diff)
	}
}

// configStructs finds the public structs that are named like a config, or have a field with a default.
func configStructs(t *testing.T) map[string][]setting {
	t.Helper()
	structs := map[string][]setting{}
	for folder, p := range publicPackages(t) {
		for _, source := range p.sources {
			file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.ParseComments)
			if err != nil {
				t.Fatal(err)
			}
			ast.FileExports(file)
			for _, spec := range typeSpecs(file) {
				name, settings := path.Base(folder)+"."+spec.Name.Name, settingsOf(spec)
				isConfig := strings.HasSuffix(name, "Config") || strings.HasSuffix(name, "Options") ||
					slices.ContainsFunc(settings, func(s setting) bool { return s.defaultValue != "" })
				if isConfig && !slices.Contains(notConfiguration, name) {
					structs[name] = settings
				}
			}
		}
	}
	return structs
}

// settingsOf leaves out an embedded struct, which gets a table of its own.
func settingsOf(spec *ast.TypeSpec) (settings []setting) {
	declared, ok := spec.Type.(*ast.StructType)
	if !ok {
		return nil
	}
	for _, field := range declared.Fields.List {
		first, _, hasMore := strings.Cut(field.Doc.Text(), "\n\n")
		s := setting{goType: text(field.Type), purpose: strings.Join(strings.Fields(first), " "), hasMore: hasMore}
		if m := defaultSentence.FindStringSubmatch(s.purpose); m != nil {
			s.defaultValue = m[1] + m[2]
			s.purpose = strings.TrimSpace(strings.Replace(s.purpose, m[0], "", 1))
		}
		for _, name := range field.Names {
			s.name = name.Name
			settings = append(settings, s)
		}
	}
	return settings
}

func renderTable(name string, settings []setting) string {
	var table strings.Builder
	fmt.Fprintf(&table, "<!-- settings: %s -->\n\n| Setting and type | Default | Purpose |\n|---|---|---|\n", name)
	for _, s := range settings {
		purpose := commentToMarkdown(s.purpose)
		if s.hasMore {
			purpose += " [More in `go doc`](#read-the-full-comment)."
		}
		fmt.Fprintf(&table, "| **`%s`** `%s` | %s | %s |\n",
			s.name, s.goType, commentToMarkdown(s.defaultValue), purpose)
	}
	return table.String() + "\n<!-- end -->"
}

var (
	docLink  = regexp.MustCompile(`\[([\w.]+)\](\.\w+)?`)
	pageName = regexp.MustCompile(`docs/([\w-]+\.md)(#[\w-]+)?`)
)

func commentToMarkdown(comment string) string {
	comment = docLink.ReplaceAllString(comment, "`$1$2`")
	return pageName.ReplaceAllString(comment, "[$1]($1$2)")
}

func TestConfigurationPageListsEveryEnvironmentVariable(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	getenv := regexp.MustCompile(`(?i)(?:getenv|lookupenv)\("(\w+)"\)`)
	comment := regexp.MustCompile(`(?m)^\s*//.*`)
	page, isRead := readFile(t, configurationPage), map[string]bool{}
	for _, file := range productFiles(t) {
		for _, m := range getenv.FindAllStringSubmatch(comment.ReplaceAllString(readFile(t, file), ""), -1) {
			isRead[m[1]] = true
			if !strings.Contains(page, "`"+m[1]+"`") {
				t.Errorf("%s reads %s, which docs/configuration.md does not list", file, m[1])
			}
		}
	}
	for _, name := range regexp.MustCompile(`CLAIMONCE_\w+`).FindAllString(page, -1) {
		if !isRead[name] {
			t.Errorf("docs/configuration.md lists %s, which no code reads", name)
		}
	}
}

// productFiles returns the Go files of the library and its commands.
func productFiles(t *testing.T) (files []string) {
	t.Helper()
	skipped := regexp.MustCompile(`^(\.\w.*|examples|tests|testkit|testdata)$`)
	err := filepath.WalkDir("../..", func(file string, d os.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && skipped.MatchString(d.Name()):
			return filepath.SkipDir
		case strings.HasSuffix(file, ".go") && !strings.HasSuffix(file, "_test.go"):
			files = append(files, file)
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	content, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}
