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

// consentFlag returns the flag that works here. A script has no terminal to confirm on.
func (a *app) consentFlag() string {
	if a.interactive {
		return "--apply"
	}
	return "--yes"
}

// suggestApply prints the command that applies the preview.
func (a *app) suggestApply(flags ...string) {
	a.suggest("Nothing was changed. To do it", append(flags, a.consentFlag())...)
}

// suggest prints the running command without its consent, and with more flags.
func (a *app) suggest(title string, flags ...string) {
	end := slices.Index(a.args, "--") // Everything after it is a key.
	if end < 0 {
		end = len(a.args)
	}
	given := slices.DeleteFunc(slices.Clone(a.args[:end]), func(arg string) bool {
		name, _, _ := strings.Cut(arg, "=")
		return name == "--apply" || name == "--yes"
	})
	fmt.Fprintf(a.err, "\n%s:\n  claimonce %s\n", title, shellQuote(slices.Concat(given, flags, a.args[end:])...))
}
