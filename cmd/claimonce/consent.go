package main

import (
	"bufio"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// consent holds the flags that turn a preview into a change.
type consent struct{ apply, yes bool }

func consentFlags(cmd *cobra.Command) *consent {
	c := &consent{}
	cmd.Flags().BoolVar(&c.apply, "apply", false, "ask for confirmation, then make the change")
	cmd.Flags().BoolVar(&c.yes, "yes", false, "make the change without asking")
	return c
}

// given reports whether the user consents. With --apply it asks.
func (c *consent) given(ctx context.Context, a *app, question string) (bool, error) {
	switch {
	case c.yes:
		return true, nil
	case !c.apply:
		return false, nil
	case !a.interactive:
		return false, usage("--apply needs a terminal to ask for confirmation: use --yes")
	}
	fmt.Fprintf(a.err, "%s Type yes to continue: ", question)
	answers := make(chan string, 1)
	go func() {
		answer, _ := bufio.NewReader(a.in).ReadString('\n') // An error counts as no.
		answers <- strings.TrimSpace(answer)
	}()
	select {
	case answer := <-answers:
		if answer != "yes" {
			return false, refused("not confirmed; nothing was changed")
		}
		return true, nil
	case <-ctx.Done():
		return false, context.Cause(ctx)
	}
}

// suggestApply prints the command that applies the preview.
func (a *app) suggestApply(flags ...string) {
	args := a.args
	end := slices.Index(args, "--") // Everything after it is a key.
	if end < 0 {
		end = len(args)
	}
	args = slices.Concat(args[:end], flags, []string{"--apply"}, args[end:])
	fmt.Fprintf(a.err, "\nNothing was changed. To do it:\n  claimonce %s\n", shellQuote(args...))
}
