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

const preface = `# The command line

Made of the commands' own help; ` + "`make golden`" + ` writes it anew.

Install it from your clone:

    go install ./cmd/claimonce

At night, in this order: ` + "`list --attention`, `inspect`, then `resolve`, `release` or `fail`, and `redrive`" +
	`. Shell completion, which offers the operations that need a
person: ` + "`claimonce completion --help`" + `.

It needs dynamodb:GetItem and Query on the table and its index; dynamodb:PutItem to decide; Scan to list by state, to purge and to archive, and DeleteItem for the latter two;
and sqs:ReceiveMessage, DeleteMessage, ChangeMessageVisibility, GetQueueAttributes and GetQueueUrl on the dead-letter queue and SendMessage on the queue, to redrive.

On AWS, every change needs an audit table: see [security.md](security.md#operators).

A worker with a Codec, a Blobs store or a Sender has what this program has not: it neither opens sealed results nor sends outgoing messages, and a result given to
` + "`resolve`" + ` is stored as it is.
`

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
	b.WriteString(preface)
	fmt.Fprintf(&b, "\n%s\n\nOptions of all commands:\n\n```\n%s```\n",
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
			"list", "inspect", "resolve", "release", "fail", "forget", "dismiss", "redrive",
			"purge", "archive", "estimate", "tail", "doctor", "table create", "table check",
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
