package root

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"syscall"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/term"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/queueflags"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/aws/awsclient"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/console"
	"github.com/claimonce/claimonce/store"
)

// app holds the state shared by all commands. Tests replace its external dependencies.
//
// Invariants:
//   - While a command runs, stdout and stderr escape control characters, because keys and errors are untrusted.
//   - The client is read-only until enableAuditedWrites, which a command calls only after confirmation: --apply,
//     --yes or --decide.
type app struct {
	openedDatabase

	stdin          io.Reader
	stdout, stderr io.Writer
	interactive    bool    // whether a terminal is available for confirmation prompts
	screen         *screen // the destination of stderr if that is a terminal, and otherwise nil
	getenv         func(name string) string
	loadAWSConfig  func(ctx context.Context, service string) (aws.Config, error)
	kafkaOpts      []kgo.Opt       // extra options for all Kafka clients
	postgresDial   pgconn.DialFunc // if set, replaces the default dialer
	currentUser    func() string
	serveConsole   func(ctx context.Context, addr string, cfg console.Config, ready func(url string)) error

	args           []string // the command-line arguments, kept for printing suggested commands
	storeArgs      []string // the flags that a suggested command must repeat to use the same store
	commandStarted bool     // whether a command has started; errors before that point are usage errors

	table, auditTable, auditFile string
	postgresFlag                 string // value of --postgres; use postgresURL, which also checks the environment
	asJSON                       bool

	version  string
	client   triage.Client
	cleanups []func()
}

func newApp() *app {
	a := &app{
		stdin: os.Stdin, stdout: os.Stdout, stderr: os.Stderr, getenv: os.Getenv,
		currentUser:  whoami,
		serveConsole: console.Serve,
		loadAWSConfig: func(ctx context.Context, service string) (aws.Config, error) {
			cfg, _, err := awsclient.LoadConfig(ctx, service)
			return cfg, err
		},
	}
	if term.IsTerminal(int(os.Stderr.Fd())) {
		a.screen = &screen{dst: os.Stderr}
		a.stderr = a.screen
		a.interactive = term.IsTerminal(int(os.Stdin.Fd()))
	}
	return a
}

// run runs one command line and returns the exit code.
func (a *app) run(ctx context.Context, args []string) int {
	a.args = make([]string, len(args))
	for i, arg := range args {
		a.args[i] = shellword.Unescape(arg) // Suggested commands are printed with escapes, and users paste them.
	}
	a.commandStarted = false
	cmdCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	a.stdout = terminalSafeWriter{cancelOnWriteError(cancel, a.stdout)}
	// A failed write to stderr cancels nothing, because a lost log line must not stop a console or a redrive.
	a.stderr = terminalSafeWriter{a.stderr}
	root := a.newRootCmd() //nolint:contextcheck // Commands get the context when they run.
	root.SetArgs(a.args)
	root.SetIn(a.stdin)
	root.SetOut(a.stdout)
	root.SetErr(a.stderr)
	defer func() {
		for _, cleanup := range a.cleanups {
			cleanup()
		}
	}()
	err := root.ExecuteContext(cmdCtx)
	if errors.Is(context.Cause(cmdCtx), syscall.EPIPE) {
		return exitClosedPipe
	}
	return a.printErrorForExit(ctx, err)
}

// moduleVersion returns the module version that go install embedded in the binary.
func moduleVersion() string {
	info, ok := debug.ReadBuildInfo()
	if !ok || info.Main.Version == "" {
		return "(devel)"
	}
	return info.Main.Version
}

// newRootCmd builds the command tree for a single run. The global flags are bound to the app's fields.
func (a *app) newRootCmd() *cobra.Command {
	root := &cobra.Command{
		Use:   "claimonce",
		Short: "Inspect and resolve operations, and redrive dead letters",
		Long: `Start with list, or with dead-letters for failed jobs. Then run inspect to see which commands apply.
Check with the provider before you decide:
  it was paid                          resolve
  it was not paid, and should be       allow-retry
  it was not paid, and must not be     terminate
  a job failed and the cause is fixed  redrive

Region, credentials and endpoint come from the standard AWS SDK settings: AWS_PROFILE, AWS_REGION,
AWS_ENDPOINT_URL and so on. Commands that decide, import, redrive, discard, erase, purge or start a group
show only a preview unless you add --apply, which prompts for confirmation, or --yes, which does not.

` + fileLimitsHelp + `

Exit codes:
` + exitCodesHelp,
		Example: `  claimonce list
  claimonce inspect order-17 -o refund
  claimonce resolve order-17 -o refund --provider-id re_91 --reason 'the bank lists it' --apply
  claimonce dead-letters -o send-invoice --queue invoices`,
		SilenceErrors: true, SilenceUsage: true, Version: cmp.Or(a.version, moduleVersion()),
		PersistentPreRun: func(cmd *cobra.Command, _ []string) {
			a.commandStarted = true
			a.storeArgs = storeFlagArgs(cmd)
		},
	}
	root.SetHelpFunc(printHelp)
	f := root.PersistentFlags()
	f.StringVar(&a.table, "table", cmp.Or(a.getenv("CLAIMONCE_TABLE"), "claimonce"),
		"`name` of the DynamoDB records table; can also be set with $CLAIMONCE_TABLE")
	f.StringVar(&a.auditTable, "audit-table", a.getenv("CLAIMONCE_AUDIT_TABLE"),
		"`name` of the DynamoDB audit table (default $CLAIMONCE_AUDIT_TABLE)")
	f.StringVar(&a.postgresFlag, "postgres", "",
		"`URL` of a PostgreSQL database to use instead of DynamoDB (default $CLAIMONCE_POSTGRES)")
	f.BoolVar(&a.asJSON, "json", false, "print one JSON object per line")
	for _, g := range []struct {
		title    string
		commands []*cobra.Command
	}{
		{"Investigate", []*cobra.Command{
			a.newConsoleCmd(), a.newListCmd(), a.newInspectCmd(), a.newDeadLettersCmd(), a.newListDecisionsCmd(),
			a.newDoctorCmd(),
		}},
		{"Decide", []*cobra.Command{a.newResolveCmd(), a.newAllowRetryCmd(), a.newTerminateCmd()}},
		{"Handle dead letters", []*cobra.Command{a.newRedriveCmd(), a.newDiscardCmd()}},
		{"Reconcile and restore", []*cobra.Command{a.newExportCmd(), a.newCompareStatementCmd(), a.newImportCmd()}},
		{"Maintain", []*cobra.Command{
			a.newTableCmd(), a.newStartGroupCmd(), a.newPurgeCmd(), a.newEraseCmd(), a.newSendCmd(),
		}},
	} {
		root.AddGroup(&cobra.Group{ID: g.title, Title: g.title + ":"})
		for _, cmd := range g.commands {
			cmd.GroupID = g.title
			root.AddCommand(cmd)
		}
	}
	return root
}

// printErrorForExit prints the error and returns its exit code.
func (a *app) printErrorForExit(ctx context.Context, err error) int {
	if err == nil {
		return exitOK
	}
	code := exitFailed
	exitErr, hasCode := errors.AsType[exitError](err)
	switch {
	case hasCode:
		code = exitErr.code
	case errors.Is(err, triage.ErrNotFound):
		code = exitNotFound
	case !a.commandStarted, errors.Is(err, triage.ErrIncompleteDecision),
		errors.Is(err, queueflags.ErrNoDeadLetterQueue):
		code = exitUsage
	case ctx.Err() != nil:
		code = exitInterrupted
	case errors.Is(err, dedupe.ErrNotAllowed), errors.Is(err, store.ErrConflict):
		code = exitRejected
	}
	a.warn(err)
	if code == exitUsage {
		fmt.Fprintln(a.stderr, "For usage, add --help.")
	}
	return code
}
