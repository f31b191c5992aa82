// Package dlqcmd implements the commands for dead letters: dead-letters, redrive and discard. Package redrive
// determines what may happen to each dead letter, and this package presents the plan and asks for confirmation.
package dlqcmd

import (
	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
)

// An app builds and runs this package's commands for one session.
type app struct{ *cli.Session }

// Commands returns this package's commands.
func Commands(s *cli.Session) []*cobra.Command {
	a := &app{s}
	return []*cobra.Command{a.newDeadLettersCmd(), a.newRedriveCmd(), a.newDiscardCmd()}
}
