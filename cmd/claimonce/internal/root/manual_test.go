package root_test

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/root"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
)

func TestCommandHelpIncludesUsageExamplesAndFlags(t *testing.T) {
	withCLI(t, func(t *testing.T, h *harness) {
		for _, name := range []string{
			"list", "inspect", "dead-letters", "resolve", "allow-retry", "terminate", "redrive", "discard",
			"purge", "export", "doctor", "table create", "table check", "console", "decisions",
			"compare", "import",
		} {
			out := h.exec(name+" --help", 0)
			for _, part := range []string{"Usage:", "Examples:", "Flags:"} {
				if !strings.Contains(out, part) {
					t.Errorf("%s --help has no %s", name, part)
				}
			}
		}
	})
}

var (
	codeSpan    = regexp.MustCompile("`((?:go run \\./cmd/)?claimonce [^`]+)`")
	commandLine = regexp.MustCompile(`^(?:.*\| )?(?:go run \./cmd/)?claimonce [a-z].*`)
	usageLine   = regexp.MustCompile(`\[flags\]$`)
	bareName    = regexp.MustCompile(`^claimonce [a-z-]+( [a-z]+)?$`)
)

// documentedCommands returns the commands that a page tells its reader to run. Inline code without arguments is treated
// as a mere mention of a command and skipped, except in the runbooks, which on-call engineers copy from verbatim.
func documentedCommands(page, text string) []string {
	text = strings.ReplaceAll(text, "\\\n", "") // A shell joins continued lines.
	var found []string
	for _, m := range codeSpan.FindAllStringSubmatch(text, -1) {
		line := strings.ReplaceAll(m[1], "\n", " ")
		if filepath.Base(page) == "runbooks.md" || !bareName.MatchString(line) {
			found = append(found, line)
		}
	}
	fenced := false
	for line := range strings.Lines(text) {
		if strings.HasPrefix(strings.TrimSpace(line), "```") {
			fenced = !fenced
		}
		if !fenced && !strings.HasPrefix(line, "    ") {
			continue // prose
		}
		if line = strings.TrimSpace(line); commandLine.MatchString(line) && !usageLine.MatchString(line) {
			found = append(found, line)
		}
	}
	return found
}

// shellArgs splits a command line into the arguments that a shell would pass to claimonce.
func shellArgs(line string) ([]string, error) {
	_, line, _ = strings.Cut(" "+line, "claimonce ")
	var all []string
	var word strings.Builder
	quote, open, escaped := rune(0), false, false
	end := func() {
		if open {
			all = append(all, word.String())
		}
		word.Reset()
		open = false
	}
	for _, r := range line + " " {
		switch {
		case escaped:
			word.WriteRune(r)
			escaped = false
		case quote == 0 && r == '\\' && open: // as in 'it'\''s'
			escaped = true
		case quote != 0 && r == quote:
			quote = 0
		case quote != 0:
			word.WriteRune(r)
		case r == '\'' || r == '"':
			quote, open = r, true
		case r == '#' && !open:
			return all, nil
		case r == '|', r == '>' && !open: // A pipe or redirection ends the argument list.
			return all, nil
		case r == ' ':
			end()
		default:
			word.WriteRune(r)
			open = true
		}
	}
	if quote != 0 {
		return nil, errors.New("unterminated quote")
	}
	return all, nil
}

func markdownPages(t *testing.T) map[string]string {
	t.Helper()
	found := map[string]string{}
	err := filepath.WalkDir("../../../..", func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (d.Name() == ".git" || d.Name() == "node_modules"):
			return filepath.SkipDir
		case filepath.Ext(path) != ".md":
			return nil
		}
		text, err := os.ReadFile(path)
		found[path] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return found
}

// Every command in the documentation and the help must run without a usage error, such as an unknown flag.
func TestDocumentedCommandsHaveNoUsageErrors(t *testing.T) {
	basetest.SkipIfShort(t)
	all := markdownPages(t)
	for _, cmd := range documentedSubcommands(root.NewCommandTree()) {
		all[cmd.CommandPath()+" --help"] = "```\n" + cmd.Example + "\n```\n"
	}
	withCLI(t, func(t *testing.T, h *harness) {
		newSQSEnv(h).open()
		h.seed("order-17", true, errReset)
		h.lambda = http.NotFoundHandler()
		h.kafka = []kgo.Opt{
			kgo.Dialer(func(context.Context, string, string) (net.Conn, error) {
				return nil, errors.New("no broker in this test")
			}),
		}
		h.lambda = http.NotFoundHandler()
		tried := 0
		for page, text := range all {
			for _, line := range documentedCommands(page, text) {
				args, err := shellArgs(line)
				if err != nil {
					t.Errorf("%s: %s: %v", page, line, err)
					continue
				}
				for i, arg := range args {
					if arg == "KEY" {
						args[i] = "4:acme6:refundorder-17"
					}
				}
				t.Chdir(t.TempDir()) // Some commands create a file and fail if it already exists.
				before, _, _ := strings.Cut(line, " | claimonce")
				h.input = strings.Trim(strings.TrimPrefix(before, "echo "), "'")
				ctx, cancel := context.WithTimeout(t.Context(), time.Minute) // Some commands run until canceled.
				code, _, errs := h.runArgs(ctx, args)
				cancel()
				if tried++; code == exitUsage {
					t.Errorf("%s: %s\n\t%s", page, line, errs)
				}
			}
		}
		if tried < 40 {
			t.Errorf("only %d commands were found", tried)
		}
	})
}
