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

// notConfiguration lists the structs that have defaults but are not part of an application's configuration.
var notConfiguration = []string{
	// per-call arguments
	"admin.BatchOptions", "admin.ExhaustedFilter", "admin.KeyList", "compare.Statement", "store.OutboxMessage",
	"producer.Job",
	// test kits
	"adaptertest.Harness", "storetest.Harness", "awstest.Fault",
}

// onlyInGoDoc lists the config structs that the page leaves out, because only a custom operator tool sets them.
var onlyInGoDoc = []string{"admin.Client", "admin.Routing", "kafkaadmin.Queue", "sqsadmin.Queue"}

var (
	// defaultSentences find a setting's default in its comment. The first one that matches wins.
	defaultSentences = []*regexp.Regexp{
		regexp.MustCompile(`(?:The default is|Default:?) (.+?)\.(?: |$)`), // The default is 16.
		regexp.MustCompile(`(Required.*?)\.(?: |$)`),                      // Required without Routes.
		regexp.MustCompile(`It is (required.*?)\.(?: |$)`),
		regexp.MustCompile(`By default,? (.+?)\.(?: |$)`), // By default there are no tenants.
	}
	generatedTable = regexp.MustCompile(`(?s)<!-- settings: (\S+) -->\n.*?<!-- end -->`)
)

// A setting is an exported field of a config struct.
type setting struct {
	name, goType string
	defaultValue string // empty if the comment states none
	purpose      string // the comment's first paragraph, without the default
	hasMore      bool   // whether the comment contains more than the purpose and the default
}

// This test is not parallel because, with -rewrite, it writes a page that other tests read.
func TestConfigurationPageListsEverySetting(t *testing.T) {
	structs, page := configStructs(t), readFile(t, configurationPage)
	for name, settings := range structs {
		marker := "<!-- settings: " + name + " -->"
		if !strings.Contains(page, marker) && !slices.Contains(onlyInGoDoc, name) {
			t.Errorf("add %s and <!-- end --> to docs/configuration.md, and run make golden", marker)
		}
		for _, s := range settings {
			if s.defaultValue == "" || s.purpose == "" {
				t.Errorf(`%s.%s: doc comment needs a purpose and "The default is …" or "Required."`, name, s.name)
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

// configStructs returns the settings of every public struct that has a field with a documented default, or whose name
// ends in Config or Options.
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

// settingsOf returns the settings of a struct type. It skips embedded structs, which get their own tables.
func settingsOf(spec *ast.TypeSpec) (settings []setting) {
	declared, ok := spec.Type.(*ast.StructType)
	if !ok {
		return nil
	}
	for _, field := range declared.Fields.List {
		s := parseSetting(field.Doc.Text())
		s.goType = text(field.Type)
		for _, name := range field.Names {
			s.name = name.Name
			settings = append(settings, s)
		}
	}
	return settings
}

// parseSetting takes the purpose from a comment's first paragraph, and the default from any paragraph of prose.
func parseSetting(comment string) (s setting) {
	var paragraphs []string
	for paragraph := range strings.SplitSeq(comment, "\n\n") {
		if isExampleOrList := strings.HasPrefix(paragraph, "\t") || strings.HasPrefix(paragraph, " "); isExampleOrList {
			s.hasMore = true
		} else {
			paragraphs = append(paragraphs, strings.Join(strings.Fields(paragraph), " "))
		}
	}
	s.defaultValue = cutDefault(paragraphs)
	s.purpose = paragraphs[0]
	if introduction, ok := strings.CutSuffix(s.purpose, ":"); ok { // The table leaves out the example that follows.
		s.purpose = introduction + "."
	}
	s.hasMore = s.hasMore || strings.Join(paragraphs[1:], "") != ""
	return s
}

// cutDefault removes the sentence that states the default from its paragraph, and returns the default.
func cutDefault(paragraphs []string) string {
	for _, sentence := range defaultSentences {
		for i, paragraph := range paragraphs {
			if m := sentence.FindStringSubmatch(paragraph); m != nil {
				paragraphs[i] = strings.TrimSpace(strings.Replace(paragraph, m[0], "", 1))
				return m[1]
			}
		}
	}
	return ""
}

func renderTable(name string, settings []setting) string {
	var table strings.Builder
	fmt.Fprintf(&table, "<!-- settings: %s -->\n\n| Setting and type | Default | Purpose |\n|---|---|---|\n", name)
	for _, s := range settings {
		purpose := commentToMarkdown(s.purpose)
		if s.hasMore {
			purpose += " [More](#read-the-full-comment)."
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
