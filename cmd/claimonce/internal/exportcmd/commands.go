// Package exportcmd implements the commands that move records out of and into the table: export, import and purge.
package exportcmd

import (
	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
)

// An app builds and runs this package's commands for one session.
type app struct{ *cli.Session }

// Commands returns this package's commands.
func Commands(s *cli.Session) []*cobra.Command {
	a := &app{s}
	return []*cobra.Command{a.newExportCmd(), a.newImportCmd(), a.newPurgeCmd()}
}
