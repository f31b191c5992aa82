// Package comparecmd implements the compare command, which checks a provider's statement against the records or a
// list of keys. Package compare matches them, and this package prints the report and records the proven payments.
package comparecmd

import (
	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
)

// An app builds and runs this package's commands for one session.
type app struct{ *cli.Session }

// Commands returns this package's commands.
func Commands(s *cli.Session) []*cobra.Command {
	a := &app{s}
	return []*cobra.Command{a.newCompareCmd()}
}
