package root

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
)

// The manual is rendered with the same functions as the help.
var (
	SortedFlags = sortedFlags
	FormatFlags = formatFlags
	FormatUsage = formatUsage
)

// Run runs one command line in the session, and returns the exit code.
func Run(ctx context.Context, s *cli.Session, args []string) int {
	return (&app{Session: s}).run(ctx, args)
}

// NewCommandTree returns the root command as it is without any environment variables.
func NewCommandTree() *cobra.Command {
	env := cli.Env{Getenv: func(string) string { return "" }, CurrentUser: func() string { return "" }}
	return (&app{Session: cli.NewSession(cli.Streams{}, env)}).newRootCmd()
}
