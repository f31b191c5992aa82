package telemetry_test

import (
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/claimonce/claimonce/internal/broker/dlqmeta"
)

const reference = "../../docs/metrics.md"

var rewrite = flag.Bool("rewrite", false, "rewrite the generated tables of docs/metrics.md")

// This test does not run in parallel because, with -rewrite, it modifies a file that other tests read.
func TestReferenceListsEveryMetricAndReason(t *testing.T) {
	_, metrics := exportAllMetrics(t)
	page := read(t, reference)
	want := page
	for name, table := range map[string]string{
		"metrics": "| Metric | Type | Labels | Meaning |\n|---|---|---|---|\n" + metrics,
		"reasons": "| Reason | Meaning | What to do |\n|---|---|---|\n" + reasonRows(t),
	} {
		marker := "<!-- generated: " + name + " -->\n"
		head, rest, _ := strings.Cut(want, marker)
		_, tail, ok := strings.Cut(rest, "<!-- end -->")
		if !ok {
			t.Fatalf("%s is missing the markers for the generated %s table", reference, name)
		}
		want = head + marker + "\n" + table + "\n<!-- end -->" + tail
	}
	if *rewrite {
		if err := os.WriteFile(reference, []byte(want), 0o600); err != nil {
			t.Fatal(err)
		}
	} else if page != want {
		t.Errorf("%s differs from the code; run make golden", reference)
	}
}

func metricRow(name, kind, help string, labels map[string]map[string]bool) string {
	var shown []string
	for label := range labels {
		if label != "job" {
			shown = append(shown, "`"+strings.TrimPrefix(label, "claimonce_")+"`")
		}
	}
	slices.Sort(shown)
	return fmt.Sprintf("| `%s` | %s | %s | %s |\n", name, strings.ToLower(kind), strings.Join(shown, ", "), help)
}

// reasonRows returns a table row for each dead-letter reason. The meaning comes from the constant's comment, and the
// advice comes from dlqmeta.RedriveAdvice.
func reasonRows(t *testing.T) string {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "../../queue/deadletter/reason.go", nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	var rows strings.Builder
	for node := range ast.Preorder(file) {
		if spec, ok := node.(*ast.ValueSpec); ok {
			reason := strings.Trim(spec.Values[0].(*ast.BasicLit).Value, `"`)
			subject := regexp.MustCompile(`^` + spec.Names[0].Name + `(:| is| means( that)?) `)
			meaning := subject.ReplaceAllString(spec.Doc.Text()+spec.Comment.Text(), "")
			if meaning == "" {
				t.Fatalf("deadletter.%s has no comment", spec.Names[0])
			}
			fmt.Fprintf(&rows, "| `%s` | %s | %s |\n", reason, toCell(meaning), toCell(dlqmeta.RedriveAdvice(reason)))
		}
	}
	return rows.String()
}

var (
	docLink  = regexp.MustCompile(`\[([\w.]+)\]`)
	cliFlag  = regexp.MustCompile(`--\w+`)
	pageName = regexp.MustCompile(`docs/([\w-]+\.md)(#[\w-]+)?`)
)

// toCell formats a comment or message as a sentence for a Markdown table cell.
func toCell(text string) string {
	text = strings.TrimSuffix(strings.Join(strings.Fields(text), " "), ".")
	text = cliFlag.ReplaceAllString(docLink.ReplaceAllString(text, "`$1`"), "`$0`")
	return strings.ToUpper(text[:1]) + pageName.ReplaceAllString(text[1:], "[$1]($1$2)") + "."
}

// The table of HTTP problems is written by hand, because the detail text of several problems depends on the request.
func TestReferenceListsEveryHTTPProblem(t *testing.T) {
	t.Parallel()
	listed := map[string]string{}
	row := regexp.MustCompile("(?m)^\\| `(\\w+)` \\| (\\d+) \\| (yes|no) \\|")
	for _, m := range row.FindAllStringSubmatch(read(t, reference), -1) {
		status, _ := strconv.Atoi(m[2])
		kind := map[string]string{"yes": "retryable", "no": "nonRetryable"}[m[3]]
		listed[m[1]] = kind + "Problem(http.Status" + strings.ReplaceAll(http.StatusText(status), " ", "")
	}
	files, _ := filepath.Glob("../../adapters/idemhttp/*.go")
	call, found := regexp.MustCompile(`((?:nonR|r)etryableProblem\([\w.]+),\s+"(\w+)"`), 0
	for _, file := range files {
		for _, m := range call.FindAllStringSubmatch(read(t, file), -1) {
			found++
			// The status of operation_failed is a variable, because a handler can choose it.
			want := strings.Replace(m[1], "(status", "(http.StatusUnprocessableEntity", 1)
			if got := listed[m[2]]; got != want {
				t.Errorf("%s: got a row that corresponds to %q, want %q", m[2], got, want)
			}
		}
	}
	if len(listed) != found {
		t.Errorf("got %d rows, want %d", len(listed), found)
	}
}
