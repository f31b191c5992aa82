// Package root assembles the commands into a program. It handles signals, lays out the help, and turns a command's
// error into an exit code.
package root

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/comparecmd"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/dlqcmd"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/exportcmd"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/queueflags"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/recordcmd"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/setupcmd"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/textfile"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// An app is one run of the program.
type app struct {
	*cli.Session

	version        string
	commandStarted bool // whether a command has started; errors before that point are usage errors
}

// run runs one command line and returns the exit code.
func (a *app) run(ctx context.Context, args []string) int {
	a.Args = make([]string, len(args))
	for i, arg := range args {
		a.Args[i] = shellword.Unescape(arg) // Suggested commands are printed with escapes, and users paste them.
	}
	cmdCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	// A failed write to stderr cancels nothing, because a lost log line must not stop a console or a redrive.
	a.Stdout = cancelOnWriteError(cancel, a.Stdout)
	root := a.newRootCmd() //nolint:contextcheck // Commands get the context when they run.
	root.SetArgs(a.Args)
	root.SetIn(a.Stdin)
	root.SetOut(a.Stdout)
	root.SetErr(a.Stderr)
	defer a.DB.Close()
	err := root.ExecuteContext(cmdCtx)
	if errors.Is(context.Cause(cmdCtx), syscall.EPIPE) {
		return exit.ClosedPipe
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

// newRootCmd builds the command tree for a single run. The global flags are bound to the session's fields.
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

` + textfile.LimitsHelp + `

Exit codes:
` + exit.CodesHelp,
		Example: `  claimonce list
  claimonce inspect order-17 -o refund
  claimonce resolve order-17 -o refund --provider-id re_91 --reason 'the bank lists it' --apply
  claimonce dead-letters -o send-invoice --queue invoices`,
		SilenceErrors: true, SilenceUsage: true, Version: cmp.Or(a.version, moduleVersion()),
		PersistentPreRun: func(cmd *cobra.Command, _ []string) {
			a.commandStarted = true
			a.StoreArgs = cli.StoreFlagArgs(cmd)
		},
	}
	root.SetHelpFunc(printHelp)
	f := root.PersistentFlags()
	a.DB.AddFlags(f)
	f.BoolVar(&a.JSON, "json", false, "print one JSON object per line")
	root.AddCommand(slices.Concat(
		recordcmd.Commands(a.Session), dlqcmd.Commands(a.Session), exportcmd.Commands(a.Session),
		comparecmd.Commands(a.Session), setupcmd.Commands(a.Session),
	)...)
	groupCommands(root)
	return root
}

// printErrorForExit prints the error and returns its exit code.
func (a *app) printErrorForExit(ctx context.Context, err error) int {
	if err == nil {
		return exit.OK
	}
	code := exit.Failed
	ownCode, hasCode := exit.CodeOf(err)
	switch {
	case hasCode:
		code = ownCode
	case errors.Is(err, triage.ErrNotFound):
		code = exit.NotFound
	case !a.commandStarted, errors.Is(err, triage.ErrIncompleteDecision),
		errors.Is(err, queueflags.ErrNoDeadLetterQueue):
		code = exit.Usage
	case ctx.Err() != nil:
		code = exit.Interrupted
	case errors.Is(err, dedupe.ErrNotAllowed), errors.Is(err, store.ErrConflict):
		code = exit.Rejected
	}
	a.Warn(err)
	if code == exit.Usage {
		fmt.Fprintln(a.Stderr, "For usage, add --help.")
	}
	return code
}
