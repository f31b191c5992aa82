package root

import (
	"bufio"
	"context"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
)

// durationFlag is a duration flag that also accepts days, such as 15d.
type durationFlag time.Duration

// Set implements pflag.Value.
func (d *durationFlag) Set(text string) error {
	if days, ok := strings.CutSuffix(text, "d"); ok {
		n, err := strconv.ParseFloat(days, 64)
		if err != nil || math.IsNaN(n) || n < 0 || n > 36500 {
			return usageErrorf("%q is not a duration; use a value like 90m, 48h or 15d", text)
		}
		*d = durationFlag(n * float64(24*time.Hour))
		return nil
	}
	v, err := time.ParseDuration(text)
	if err != nil || v < 0 {
		return usageErrorf("%q is not a duration; use a value like 90m, 48h or 15d", text)
	}
	*d = durationFlag(v)
	return nil
}

// Type implements pflag.Value.
func (d *durationFlag) Type() string { return "duration" }

// String implements pflag.Value.
func (d *durationFlag) String() string {
	v := time.Duration(*d)
	switch {
	case v == 0:
		return ""
	case v%(24*time.Hour) == 0:
		return strconv.Itoa(int(v/(24*time.Hour))) + "d"
	}
	return v.String()
}

func durationVar(f *pflag.FlagSet, p *time.Duration, name, help string) {
	f.Var((*durationFlag)(p), name, help)
}

// numberFlag is a flag for a rate. Unlike a float flag, it rejects negative numbers, NaN and Inf.
type numberFlag float64

// Set implements pflag.Value.
func (n *numberFlag) Set(text string) error {
	v, err := strconv.ParseFloat(text, 64)
	if err != nil || math.IsNaN(v) || v < 0 || v > 1e9 {
		return usageErrorf("%q is not a number between 0 and 1 billion", text)
	}
	*n = numberFlag(v)
	return nil
}

// Type implements pflag.Value.
func (n *numberFlag) Type() string { return "number" }

// String implements pflag.Value.
func (n *numberFlag) String() string { return strconv.FormatFloat(float64(*n), 'g', -1, 64) }

func numberVar(f *pflag.FlagSet, p *float64, name string, value float64, help string) {
	*p = value
	f.Var((*numberFlag)(p), name, help)
}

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

// confirmPlan follows the preview of a bulk command that plans to change the given number of items. It asks for
// confirmation and opens the audit trail, unless nothing is planned or the operator asked only for a preview.
func (a *app) confirmPlan(ctx context.Context, f *confirmFlags, planned int, noun, verb string) error {
	switch {
	case planned == 0:
		return nil
	case f.previewOnly():
		a.suggestApply()
		return nil
	}
	if ok, err := f.confirmed(ctx, a, pluralize(planned, noun)+" to "+verb+". This cannot be undone."); !ok {
		return err
	}
	return a.enableAuditedWrites(ctx)
}

// suggestApply prints the command that applies the previewed change.
func (a *app) suggestApply(flags ...string) {
	a.printRerunCommand("Nothing was changed. To apply the change", append(flags, a.confirmFlagName())...)
}

// printRerunCommand prints the current command line with --apply and --yes removed and the given flags added.
func (a *app) printRerunCommand(title string, flags ...string) {
	end := slices.Index(a.args, "--") // Arguments after "--" are keys, not flags.
	if end < 0 {
		end = len(a.args)
	}
	keptArgs := slices.DeleteFunc(slices.Clone(a.args[:end]), func(arg string) bool {
		name, _, _ := strings.Cut(arg, "=")
		return name == "--apply" || name == "--yes"
	})
	args := slices.Concat(keptArgs, flags, a.args[end:])
	fmt.Fprintf(a.stderr, "\n%s:\n  claimonce %s\n", title, shellword.Quote(args...))
}
