package root_test

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/root"
)

const manual = "../../../../docs/cli.md"

// generatedMarker is the marker that separates the page's handwritten introduction from the generated help text.
const generatedMarker = "<!-- make golden generates the rest from the commands' help. -->\n"

// docs/cli.md must match the output of --help.
func TestManualMatchesHelpOutput(t *testing.T) {
	page := readFile(t, manual)
	intro, _, _ := strings.Cut(page, generatedMarker)
	want := intro + generatedMarker + renderReference(root.NewCommandTree())
	if *rewrite {
		if err := os.WriteFile(manual, []byte(want), 0o600); err != nil {
			t.Fatal(err)
		}
	} else if page != want {
		t.Errorf("%s does not match the commands' help: run make golden to regenerate it", manual)
	}
}

// A flag's name can mean different things in different commands, and the page must not give one the other's meaning.
func TestManualSharesOnlyIdenticalHelp(t *testing.T) {
	t.Parallel()
	tree := &cobra.Command{Use: "claimonce"}
	for name, usage := range map[string]string{"a": "per second", "b": "per second", "c": "per minute"} {
		cmd := &cobra.Command{Use: name, Run: func(*cobra.Command, []string) {}}
		cmd.Long = "Only " + name + ".\n\nBe careful. It pays."
		cmd.Flags().Int("rate", 0, usage)
		tree.AddCommand(cmd)
	}
	page := renderReference(tree)
	for text, want := range map[string]int{
		"per second": 1, "per minute": 1, "`--rate`": 2,
		"Only a.": 1, "Be careful.": 3, "It pays.": 1, "(#claimonce-a)": 2,
	} {
		if got := strings.Count(page, text); got != want {
			t.Errorf("got %q %d times, want %d:\n%s", text, got, want, page)
		}
	}
}

// A reference renders the commands' help as one page, in which each shared flag and paragraph appears once.
type reference struct {
	strings.Builder

	sharedFlags map[string]*pflag.Flag    // by name
	explainedBy map[string]*cobra.Command // the first command whose description has a given paragraph
}

func renderReference(tree *cobra.Command) string {
	commands := documentedSubcommands(tree)
	r := &reference{sharedFlags: findSharedFlags(commands), explainedBy: map[string]*cobra.Command{}}
	fmt.Fprintf(r, "\n## All commands\n\n%s\n\n```\n%s```\n",
		fenceTables(tree.Long), root.FormatFlags(root.SortedFlags(tree.PersistentFlags())))
	var shared []*pflag.Flag
	for _, name := range slices.Sorted(maps.Keys(r.sharedFlags)) {
		shared = append(shared, r.sharedFlags[name])
	}
	fmt.Fprintf(r, "\n## Shared flags\n\nEach command names the ones that it takes.\n\n```\n%s```\n",
		root.FormatFlags(shared))
	for _, cmd := range commands {
		fmt.Fprintf(r, "\n## %s\n\n%s.\n\n```\n%s\n```\n", cmd.CommandPath(), cmd.Short, firstExample(cmd))
		r.writeUsage(cmd)
		r.writeDescription(cmd)
	}
	return r.String()
}

func firstExample(cmd *cobra.Command) string {
	example, _, _ := strings.Cut(cmd.Example, "\n  claimonce ") // Continuation lines are indented further.
	return example
}

func documentedSubcommands(parent *cobra.Command) (commands []*cobra.Command) {
	for _, cmd := range parent.Commands() {
		if cmd.IsAvailableCommand() && cmd.Name() != "completion" {
			commands = append(append(commands, cmd), documentedSubcommands(cmd)...)
		}
	}
	return commands
}

// findSharedFlags returns the flags that several commands define in the same way. If a name has several such
// definitions, only the most common one is shared, so that the name alone identifies it.
func findSharedFlags(commands []*cobra.Command) map[string]*pflag.Flag {
	shared, uses := map[string]*pflag.Flag{}, map[string]int{}
	for _, cmd := range commands {
		for _, f := range root.SortedFlags(cmd.LocalFlags()) {
			uses[helpLine(f)]++
			toBeat := 1
			if other := shared[f.Name]; other != nil {
				toBeat = uses[helpLine(other)]
			}
			if uses[helpLine(f)] > toBeat {
				shared[f.Name] = f
			}
		}
	}
	return shared
}

func helpLine(f *pflag.Flag) string { return root.FormatFlags([]*pflag.Flag{f}) }

func (r *reference) writeUsage(cmd *cobra.Command) {
	var own []*pflag.Flag
	var names []string
	for _, f := range root.SortedFlags(cmd.LocalFlags()) {
		if shared := r.sharedFlags[f.Name]; shared != nil && helpLine(shared) == helpLine(f) {
			names = append(names, "`--"+f.Name+"`")
		} else {
			own = append(own, f)
		}
	}
	fmt.Fprintf(r, "\n```\n%s\n```\n", strings.TrimSpace(root.FormatUsage(cmd)+"\n\n"+root.FormatFlags(own)))
	if names != nil {
		fmt.Fprintf(r, "\n[Shared flags](#shared-flags): %s.\n", strings.Join(names, ", "))
	}
}

var sentenceEnd = regexp.MustCompile(`\.\s`)

// writeDescription cuts a paragraph that an earlier command also has to its first sentence, and links to the rest.
func (r *reference) writeDescription(cmd *cobra.Command) {
	for paragraph := range strings.SplitSeq(cmd.Long, "\n\n") {
		first := r.explainedBy[paragraph]
		end := sentenceEnd.FindStringIndex(paragraph)
		if first == nil || end == nil {
			r.explainedBy[paragraph] = cmd
			fmt.Fprintf(r, "\n%s\n", fenceTables(paragraph))
			continue
		}
		anchor := strings.ReplaceAll(first.CommandPath(), " ", "-")
		fmt.Fprintf(r, "\n%s. See [%s](#%s) for details.\n", paragraph[:end[0]], first.Name(), anchor)
	}
}

// fenceTables wraps the indented tables in a help text in code fences so that Markdown preserves their layout.
func fenceTables(text string) string {
	var out []string
	for part := range strings.SplitSeq(text, "\n\n") {
		if head, rows, ok := strings.Cut(part, "\n  "); ok {
			part = head + "\n\n```\n  " + rows + "\n```"
		}
		out = append(out, part)
	}
	return strings.Join(out, "\n\n")
}
