package main

import (
	"context"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/term"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/awsenv"
	"github.com/claimonce/claimonce/store/dynamo"
)

// app holds what the commands share. Tests replace its connections to the outside.
type app struct {
	in       io.Reader
	out, err io.Writer
	person   bool     // somebody can answer a question
	terminal *os.File // standard error without the filter, for the progress bar alone
	env      func(name string) string
	aws      func(ctx context.Context, service string) (aws.Config, error)
	kafka    []kgo.Opt // of all its clients
	who      func() string

	args  []string // as given, to be shown again
	begun bool     // a command has started, so an error is no usage error

	table  string
	asJSON bool
}

func newApp() *app {
	return &app{
		in: os.Stdin, out: os.Stdout, err: os.Stderr, terminal: os.Stderr, env: os.Getenv, who: whoami,
		person: term.IsTerminal(int(os.Stdin.Fd())) && term.IsTerminal(int(os.Stderr.Fd())),
		aws: func(ctx context.Context, service string) (aws.Config, error) {
			cfg, _, err := awsenv.Load(ctx, service)
			return cfg, err
		},
	}
}

// run gives the exit code.
func (a *app) run(ctx context.Context, args []string) int {
	a.args, a.begun = args, false
	a.out, a.err = filter{a.out}, filter{a.err}
	root := a.root() //nolint:contextcheck // commands get it when they run
	root.SetArgs(args)
	root.SetIn(a.in)
	root.SetOut(a.out)
	root.SetErr(a.err)
	return a.exit(ctx, root.ExecuteContext(ctx))
}

// logger returns the logger for warnings beside a command's output.
func (a *app) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(a.err, &slog.HandlerOptions{Level: slog.LevelWarn}))
}

func (a *app) store(ctx context.Context) (*dynamo.Store, error) {
	cfg, err := a.aws(ctx, "DYNAMODB")
	if err != nil {
		return nil, err
	}
	return dynamo.New(dynamodb.NewFromConfig(cfg), a.table, dynamo.Config{})
}

// ledger returns a ledger that reports decisions to observe. It never claims, so its mode does not matter.
func (a *app) ledger(ctx context.Context, observe func(context.Context, dedupe.Observation)) (*dedupe.Ledger, error) {
	store, err := a.store(ctx)
	if err != nil {
		return nil, err
	}
	// Each record carries its own window. The default would lengthen most of them.
	const leastWindow = 7 * 24 * time.Hour
	return dedupe.NewLedger(store, dedupe.Config{OnAbandoned: dedupe.Reconcile, Window: leastWindow, Observe: observe})
}
