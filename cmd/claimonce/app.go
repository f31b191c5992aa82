package main

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/term"

	"github.com/claimonce/claimonce/internal/awsclient"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/ops/console"
)

// app holds what the commands share. Tests replace its connections to the outside.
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

	desk     oncall.Desk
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
	a.args, a.begun = args, false
	a.out, a.err = filter{a.out}, filter{a.err}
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
