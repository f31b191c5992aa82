// Package recordcmd implements the commands that show and decide records: list, inspect, decisions, resolve,
// allow-retry, terminate and erase. Package triage determines what an operator may do, and this package presents it.
package recordcmd

import (
	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
)

// An app builds and runs this package's commands for one session.
type app struct{ *cli.Session }

// Commands returns this package's commands.
func Commands(s *cli.Session) []*cobra.Command {
	a := &app{s}
	return []*cobra.Command{
		a.newListCmd(), a.newInspectCmd(), a.newDecisionsCmd(),
		a.newResolveCmd(), a.newAllowRetryCmd(), a.newTerminateCmd(), a.newEraseCmd(),
	}
}
