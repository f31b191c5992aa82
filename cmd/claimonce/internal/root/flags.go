package root

import (
	"bufio"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// confirmFlags holds the flags that turn a preview into a change.
type confirmFlags struct{ apply, yes bool }

func addConfirmFlags(cmd *cobra.Command) *confirmFlags {
	c := &confirmFlags{}
	cmd.Flags().BoolVar(&c.apply, "apply", false, "ask for confirmation, then make the change")
	cmd.Flags().BoolVar(&c.yes, "yes", false, "make the change without asking")
	return c
}

func (f *confirmFlags) previewOnly() bool { return !f.apply && !f.yes }

// confirmed reports whether to make the change. It returns true with --yes, and prompts the user with --apply.
func (f *confirmFlags) confirmed(ctx context.Context, a *app, prompt string) (bool, error) {
	switch {
	case ctx.Err() != nil: // The preview may not have been written.
		return false, context.Cause(ctx)
	case f.yes:
		return true, nil
	case !f.apply:
		return false, nil
	case !a.interactive:
		return false, usageErrorf("--apply needs a terminal to ask for confirmation: use --yes")
	}
	fmt.Fprintf(a.stderr, "%s Type yes to continue: ", prompt)
	replies := make(chan string, 1)
	go func() {
		reply, _ := bufio.NewReader(a.stdin).ReadString('\n') // On error, use whatever was read.
		replies <- strings.TrimSpace(reply)
	}()
	select {
	case reply := <-replies:
		if reply != "yes" {
			return false, rejectedErrorf("not confirmed; nothing was changed")
		}
		return true, nil
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
}

// confirmFlagName returns the confirmation flag to suggest: --apply, or --yes if there is no terminal to prompt on.
func (a *app) confirmFlagName() string {
	if a.interactive {
		return "--apply"
	}
	return "--yes"
}
