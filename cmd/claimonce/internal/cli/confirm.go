package cli

import (
	"bufio"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
)

// ConfirmFlags holds the flags that turn a preview into a change.
type ConfirmFlags struct{ apply, yes bool }

// AddConfirmFlags adds --apply and --yes to cmd.
func AddConfirmFlags(cmd *cobra.Command) *ConfirmFlags {
	c := &ConfirmFlags{}
	cmd.Flags().BoolVar(&c.apply, "apply", false, "ask for confirmation, then make the change")
	cmd.Flags().BoolVar(&c.yes, "yes", false, "make the change without asking")
	return c
}

// PreviewOnly reports whether the operator passed neither flag.
func (f *ConfirmFlags) PreviewOnly() bool { return !f.apply && !f.yes }

// Confirm reports whether to make the change. It returns true with --yes, and prompts the user with --apply.
func (t *Terminal) Confirm(ctx context.Context, f *ConfirmFlags, prompt string) (bool, error) {
	switch {
	case ctx.Err() != nil: // The preview may not have been written.
		return false, context.Cause(ctx)
	case f.yes:
		return true, nil
	case !f.apply:
		return false, nil
	case !t.interactive:
		return false, exit.Usagef("--apply needs a terminal to ask for confirmation: use --yes")
	}
	fmt.Fprintf(t.Stderr, "%s Type yes to continue: ", prompt)
	replies := make(chan string, 1)
	go func() {
		reply, _ := bufio.NewReader(t.Stdin).ReadString('\n') // On error, use whatever was read.
		replies <- strings.TrimSpace(reply)
	}()
	select {
	case reply := <-replies:
		if reply != "yes" {
			return false, exit.Rejectedf("not confirmed; nothing was changed")
		}
		return true, nil
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
}

// ConfirmFlagName returns the confirmation flag to suggest: --apply, or --yes if there is no terminal to prompt on.
func (t *Terminal) ConfirmFlagName() string {
	if t.interactive {
		return "--apply"
	}
	return "--yes"
}
