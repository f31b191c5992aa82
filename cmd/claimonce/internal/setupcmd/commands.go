// Package setupcmd implements the commands that set up and try out a deployment: table, doctor, start-group, send
// and console.
package setupcmd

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
		a.newTableCmd(), a.newDoctorCmd(), a.newStartGroupCmd(), a.newSendCmd(), a.newConsoleCmd(),
	}
}
