package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime/debug"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/term"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/worker"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/internal/awsclient"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

// app holds what the commands share. Tests replace its connections to the outside.
//
// Invariants:
//   - While a command runs, out and err escape whatever could steer a terminal. Keys and errors come from strangers.
//   - The client is read-only until openTrail, which a command calls only after consent: --apply, --yes or --decide.
type app struct {
	backend

	in          io.Reader
	out, err    io.Writer
	interactive bool     // somebody can answer a question
	terminal    *os.File // standard error without the filter, only for the progress bar
	env         func(name string) string
	aws         func(ctx context.Context, service string) (aws.Config, error)
	kafka       []kgo.Opt // extra options for all Kafka clients
	who         func() string
	serve       func(ctx context.Context, addr string, cfg console.Config, ready func(url string)) error

	args  []string // as given, to be shown again
	begun bool     // a command has started, so an error is not a usage error

	table, auditTable, auditFile string
	postgres                     string // the flag only; see postgresURL
	asJSON                       bool

	client   admin.Client
	cleanups []func()
}

func newApp() *app {
	return &app{
		in: os.Stdin, out: os.Stdout, err: os.Stderr, terminal: os.Stderr, env: os.Getenv, who: whoami,
		serve:       console.Serve,
		interactive: term.IsTerminal(int(os.Stdin.Fd())) && term.IsTerminal(int(os.Stderr.Fd())),
		aws: func(ctx context.Context, service string) (aws.Config, error) {
			cfg, _, err := awsclient.Load(ctx, service)
			return cfg, err
		},
	}
}

// run runs one command line and returns the exit code.
func (a *app) run(ctx context.Context, args []string) int {
	a.args = args
	a.begun = false
	a.out = filter{a.out}
	a.err = filter{a.err}
	root := a.root() //nolint:contextcheck // Commands get the context when they run.
	root.SetArgs(args)
	root.SetIn(a.in)
	root.SetOut(a.out)
	root.SetErr(a.err)
	defer func() {
		for _, cleanup := range a.cleanups {
			cleanup()
		}
	}()
	return a.exit(ctx, root.ExecuteContext(ctx))
}

// logger returns the logger for warnings beside a command's output.
func (a *app) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(a.err, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

func (a *app) warn(err error) { fmt.Fprintln(a.err, "claimonce:", err) }

// The linker sets version in the archives of a release: see .goreleaser.yaml.
var version string

// moduleVersion returns the version that go install has recorded.
func moduleVersion() string {
	info, ok := debug.ReadBuildInfo()
	if !ok || info.Main.Version == "" {
		return "(devel)"
	}
	return info.Main.Version
}

// root builds all commands for one run. Their flags write to the app.
func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use:   "claimonce",
		Short: "Inspect and resolve operations, and redrive dead letters",
		Long: `claimonce lists the operations that need a person, inspects and resolves them, and sends dead
letters back to their queue.

Region, credentials and endpoint are the AWS SDK's usual ones: AWS_PROFILE, AWS_REGION, AWS_ENDPOINT_URL and so on.
Commands that decide, import, redrive or purge show only a preview unless you add --apply or --yes.

Exit codes:
` + exitCodes,
		Example: `  claimonce console
  claimonce list --attention
  claimonce inspect 4:acme6:refundorder-17`,
		SilenceErrors: true, SilenceUsage: true, Version: cmp.Or(version, moduleVersion()),
		PersistentPreRun: func(*cobra.Command, []string) { a.begun = true },
	}
	f := root.PersistentFlags()
	f.StringVar(&a.table, "table", cmp.Or(a.env("CLAIMONCE_TABLE"), "claimonce"),
		"`name` of the DynamoDB table of records; also $CLAIMONCE_TABLE")
	f.StringVar(&a.auditTable, "audit-table", a.env("CLAIMONCE_AUDIT_TABLE"),
		"`name` of the DynamoDB audit table (default $CLAIMONCE_AUDIT_TABLE)")
	f.StringVar(&a.postgres, "postgres", "",
		"`URL` of a PostgreSQL database to use instead of DynamoDB (default $CLAIMONCE_POSTGRES)")
	f.BoolVar(&a.asJSON, "json", false, "print one JSON object per line")
	for _, g := range []struct {
		title    string
		commands []*cobra.Command
	}{
		{"Investigate", []*cobra.Command{a.console(), a.list(), a.inspect(), a.decisions(), a.doctor()}},
		{"Decide", []*cobra.Command{a.completeStep(), a.resolve(), a.allowRetry(), a.terminate(), a.redrive()}},
		{"Keep the books", []*cobra.Command{a.export(), a.compare(), a.importKeys()}},
		{"Maintain", []*cobra.Command{a.tables(), a.purge(), a.estimate(), a.send()}},
	} {
		root.AddGroup(&cobra.Group{ID: g.title, Title: g.title + ":"})
		for _, cmd := range g.commands {
			cmd.GroupID = g.title
			root.AddCommand(cmd)
		}
	}
	return root
}

// Exit codes. Scripts depend on them, so their meanings never change.
const (
	exitDone    = 0
	exitFailed  = 1   // a server or file failed, or the set-up is wrong
	exitUsage   = 2   // the command was not understood; nothing was done
	exitRefused = 3   // the record forbids it or has changed, or a batch or a comparison is incomplete
	exitNothing = 4   // nothing is stored under this key or name
	exitDiffers = 5   // a statement and the records differ
	exitStopped = 130 // interrupted; the shell convention for SIGINT
)

const exitCodes = `  0    success, or a preview
  1    a server or a file failed, or the set-up is wrong
  2    the command was not understood; nothing was done
  3    refused: the record does not allow it or has changed, or a batch or a comparison is incomplete
  4    nothing is stored under this key, or no record has this operation, tenant or label
  5    compare has found differences
  130  interrupted`

// An exitError ends the program with its code.
type exitError struct {
	code int
	error
}

func (c exitError) Unwrap() error { return c.error }

func usage(format string, args ...any) error {
	return exitError{exitUsage, fmt.Errorf(format, args...)}
}

func refused(format string, args ...any) error {
	return exitError{exitRefused, fmt.Errorf(format, args...)}
}

// exit prints the error and returns its exit code.
func (a *app) exit(ctx context.Context, err error) int {
	if err == nil {
		return exitDone
	}
	code := exitFailed
	known, hasCode := errors.AsType[exitError](err)
	switch {
	case hasCode:
		code = known.code
	case errors.Is(err, admin.ErrNotFound):
		code = exitNothing
	case !a.begun, errors.Is(err, admin.ErrIncomplete), errors.Is(err, worker.ErrNoDeadLetters):
		code = exitUsage
	case ctx.Err() != nil:
		code = exitStopped
	case errors.Is(err, dedupe.ErrNotAllowed), errors.Is(err, store.ErrConflict):
		code = exitRefused
	}
	a.warn(err)
	if code == exitUsage {
		fmt.Fprintln(a.err, "For usage, add --help.")
	}
	return code
}
