package root_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"log/slog"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue/deadletter"
	"github.com/claimonce/claimonce/store/dynamo"
)

// If a suggested command omitted the table or queue flags, pasting it would read, or even create, the wrong table and
// still report success.
func TestSuggestedCommandsIncludeTableAndQueueFlags(t *testing.T) {
	t.Run("worker startup", func(t *testing.T) {
		withCLI(t, func(t *testing.T, h *harness) {
			var log basetest.SyncBuffer
			table, err := dynamo.New(dynamodb.NewFromConfig(h.aws()), "app", dynamo.Config{})
			basetest.Must(t, err)
			table.Describe().InheritLogger(slog.New(slog.NewTextHandler(&log, nil)))
			wantCommandsWith(t, table.Check(t.Context()).Error(), "--table app")
			h.createTableWithoutIndex("app")
			wantCommandsWith(t, table.Check(t.Context()).Error(), "--table app")
			wantCommandsWith(t, log.String(), "--table app")
		})
	})
	t.Run("CLI output", func(t *testing.T) { withCLI(t, checkCommandsInOutput) })

	// The subtests above cannot trigger every message, so scan the source for commands that are hard-coded instead of
	// being built from the current flags.
	t.Run("hard-coded strings", func(t *testing.T) {
		basetest.SkipIfShort(t)
		for file, text := range hardCodedStrings(t) {
			for _, command := range printedCommands(text) {
				// The PostgreSQL store prints a placeholder, because it is given only a connection pool and the real
				// URL could contain a password.
				if !strings.Contains(command, "--postgres URL") {
					t.Errorf("%s: got the hard-coded command %q, want one built from the table flags", file, command)
				}
			}
		}
	})
}

func checkCommandsInOutput(t *testing.T, h *harness) {
	const table, queues = " --table app", " --queue refunds --dead-letters parked"
	check := func(flags string, lines ...string) {
		for _, line := range lines {
			_, stdout, stderr := h.run(line + table)
			wantCommandsWith(t, stdout+stderr, flags)
		}
	}
	newSQSEnv(h).open()
	h.createTableWithoutIndex("app")
	check(table, "table check", "table create", "list", "decisions", "inspect", "doctor -o refund --queue refunds")

	h.exec("table create --apply"+table, exitOK)
	client := awssqs.NewFromConfig(h.aws())
	parked, err := client.CreateQueue(t.Context(), &awssqs.CreateQueueInput{QueueName: new("parked")})
	basetest.Must(t, err)
	(&refundApp{harness: h}).put(*parked.QueueUrl, "1", deadletter.AttributeSource, "refunds")
	check(queues+table, "doctor -o refund"+queues, "dead-letters -o refund"+queues, "redrive -o refund"+queues)

	h.store, err = dynamo.New(dynamodb.NewFromConfig(h.aws()), "app", dynamo.Config{})
	basetest.Must(t, err)
	h.seed("lost", true, errReset)
	h.input = "lost\nnew\n"
	const scope = " -o refund -t acme"
	check(table, "list", "doctor --queue refunds"+scope, "inspect lost"+scope, "inspect hash:0", "table activate",
		"allow-retry lost --reason unpaid"+scope, "resolve lost --reason paid --if-revision old"+scope,
		"import - --reason paid"+scope)
}

func wantCommandsWith(t *testing.T, text, flags string) {
	t.Helper()
	commands := printedCommands(text)
	if len(commands) == 0 {
		t.Errorf("got no command in %q, want one with %q", text, flags)
	}
	for _, command := range commands {
		if !strings.Contains(command, flags) {
			t.Errorf("got %q, want it to contain %q", command, flags)
		}
	}
}

// printedCommands returns each claimonce command in text, up to the end of its line. It ignores --help invocations and
// bare mentions of commands that require arguments.
func printedCommands(text string) (commands []string) {
	command := regexp.MustCompile(`^((table|list|purge|console|decisions)\b|` +
		`(inspect|resolve|allow-retry|terminate|redrive|dead-letters|doctor|import|export|compare|send)\b.* -)`)
	for _, after := range strings.Split(text, "claimonce ")[1:] {
		line, _, _ := strings.Cut(after, "\n")
		if command.MatchString(line) && !strings.Contains(line, "--help") {
			commands = append(commands, line)
		}
	}
	return commands
}

// hardCodedStrings returns the console's HTML templates and the string literals in the library and the CLI, keyed by
// file name.
func hardCodedStrings(t *testing.T) map[string]string {
	t.Helper()
	texts := map[string]string{}
	repository := os.DirFS("../../../..")
	visit := func(name string, _ fs.DirEntry, err error) error {
		isGo := path.Ext(name) == ".go" && !strings.HasSuffix(name, "_test.go") && !strings.Contains(name, "test/")
		if err != nil || !isGo && path.Ext(name) != ".html" {
			return err
		}
		source, err := fs.ReadFile(repository, name)
		texts[name] = string(source)
		if isGo {
			texts[name] = literalsOutsideHelp(t, source)
		}
		return err
	}
	for _, folder := range []string{"adapters", "cmd", "consumer", "dedupe", "internal", "ops", "queue", "store"} {
		basetest.Must(t, fs.WalkDir(repository, folder, visit))
	}
	return texts
}

func literalsOutsideHelp(t *testing.T, source []byte) string {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
	basetest.Must(t, err)
	var literals []string
	ast.Inspect(file, func(node ast.Node) bool {
		switch node := node.(type) {
		case *ast.KeyValueExpr:
			field, ok := node.Key.(*ast.Ident)
			return !ok || !slices.Contains([]string{"Long", "Example"}, field.Name)
		case *ast.BasicLit:
			literals = append(literals, node.Value)
		}
		return true
	})
	return strings.Join(literals, "\n")
}
