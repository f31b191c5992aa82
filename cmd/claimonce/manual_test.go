package main

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

const manual = "../../docs/cli.md"

// generated separates the page's introduction, which is written by hand, from the help.
const generated = "<!-- make golden generates the rest from the commands' help. -->\n"

// docs/cli.md says what --help says.
func TestManualIsTheHelp(t *testing.T) {
	a := &app{
		in: strings.NewReader(""), out: io.Discard, err: io.Discard,
		env: func(string) string { return "" }, who: func() string { return "" },
		aws: func(context.Context, string) (aws.Config, error) { return aws.Config{}, nil },
	}
	root := a.root()
	root.InitDefaultHelpCmd()
	var b bytes.Buffer
	page, err := os.ReadFile(manual)
	if err != nil {
		t.Fatal(err)
	}
	intro, _, _ := strings.Cut(string(page), generated)
	b.WriteString(intro + generated + "\n## All commands\n")
	fmt.Fprintf(&b, "\n%s\n\n```\n%s```\n",
		block(root.Long), root.PersistentFlags().FlagUsages())
	for _, cmd := range root.Commands() {
		write(&b, cmd)
	}
	if *rewrite {
		if err := os.WriteFile(manual, b.Bytes(), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(manual)
	if err != nil || !bytes.Equal(got, b.Bytes()) {
		t.Errorf("%s is not what the commands' help says (%v): make golden writes it anew", manual, err)
	}
}

func write(b *bytes.Buffer, cmd *cobra.Command) {
	if !cmd.IsAvailableCommand() || cmd.Name() == "completion" {
		return
	}
	fmt.Fprintf(b, "\n## %s\n\n%s\n", cmd.CommandPath(), block(cmd.Long))
	var own pflag.FlagSet
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		if f.Name != "help" {
			own.AddFlag(f)
		}
	})
	fmt.Fprintf(b, "\n```\n%s\n", cmd.UseLine())
	if own.HasFlags() {
		fmt.Fprintf(b, "\n%s", own.FlagUsages())
	}
	b.WriteString("```\n")
	if cmd.HasExample() {
		fmt.Fprintf(b, "\n```\n%s\n```\n", cmd.Example)
	}
	for _, sub := range cmd.Commands() {
		write(b, sub)
	}
}

// block keeps tables of the help as they are.
func block(text string) string {
	var out []string
	for part := range strings.SplitSeq(text, "\n\n") {
		if head, rows, ok := strings.Cut(part, "\n  "); ok {
			part = head + "\n\n```\n  " + rows + "\n```"
		}
		out = append(out, part)
	}
	return strings.Join(out, "\n\n")
}

// Every command says what it does, and shows how.
func TestEveryCommandExplainsItself(t *testing.T) {
	onCall(t, func(t *testing.T, r *rig) {
		for _, name := range []string{
			"list", "inspect", "finish-step", "resolve", "allow-retry", "fail", "forget", "dismiss", "redrive",
			"purge", "export", "estimate", "tail", "doctor", "table create", "table check", "console", "decisions",
			"compare", "import",
		} {
			out := r.does(name+" --help", 0)
			for _, part := range []string{"Usage:", "Examples:", "Flags:"} {
				if !strings.Contains(out, part) {
					t.Errorf("%s --help has no %s", name, part)
				}
			}
		}
	})
}
