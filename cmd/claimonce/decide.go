package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/operator"
)

// A decision is a command that changes one record. It shows a preview, and acts only with consent.
type decision struct {
	use, short, long, example string
	flags                     func(cmd *cobra.Command)
	// event returns the event for the current record, and a warning to show first.
	event func(rec dedupe.Record, by, reason string) (ev dedupe.Event, warn string, err error)
}

// consent are the flags that all decisions have.
type consent struct {
	revision   string
	apply, yes bool
}

func (*app) applyFlags(cmd *cobra.Command, c *consent) {
	cmd.Flags().BoolVar(&c.apply, "apply", false, "do it, after asking; without this or --yes it is only shown")
	cmd.Flags().BoolVar(&c.yes, "yes", false, "do it without asking, for scripts")
}

// given reports whether the user consents. With --apply it asks.
func (c *consent) given(ctx context.Context, a *app, question string) (bool, error) {
	switch {
	case c.yes:
		return true, nil
	case !c.apply:
		return false, nil
	case !a.person:
		return false, usage("--apply asks on a terminal, and there is none: use --yes")
	}
	fmt.Fprintf(a.err, "%s Type yes to do it: ", question)
	answers := make(chan string, 1)
	go func() {
		answer, _ := bufio.NewReader(a.in).ReadString('\n') // no answer is no consent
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

func (a *app) decision(d decision) *cobra.Command {
	cmd := &cobra.Command{
		Use: d.use + " KEY", Short: d.short, Example: d.example, Args: oneKey, ValidArgsFunction: a.completeKey,
		Long: d.long + "\n\nWithout --apply or --yes, this is only a preview.\n" +
			"The decision is refused if the record has changed since it was shown.",
	}
	s, c, w := a.scopeFlags(cmd), &consent{}, a.witnessFlags(cmd)
	a.applyFlags(cmd, c)
	cmd.Flags().Lookup("reason").Usage += " and whoever looks at the record later; required"
	cmd.Flags().StringVar(&c.revision, "if-revision", "",
		"decide only if the record still has this `revision`, as it was shown before")
	if d.flags != nil {
		d.flags(cmd)
	}
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		err := w.check()
		if err != nil {
			return err
		}
		key, err := a.find(cmd, s, args[0], false)
		if err != nil {
			return err
		}
		return a.decide(cmd.Context(), key, d, c, w)
	}
	return cmd
}

func (a *app) decide(ctx context.Context, key dedupe.Key, d decision, c *consent, w *witness) error {
	ledger, err := a.ledger(ctx, nil)
	if err != nil {
		return err
	}
	rec, err := ledger.Load(ctx, key)
	switch {
	case err != nil:
		return err
	case rec.State == dedupe.StateAbsent:
		return coded{exitNothing, errNothing}
	case !strings.HasPrefix(rec.Revision, c.revision):
		return refused("the record has changed since it was shown, so nothing was: "+
			"look at it again with claimonce inspect %s", quoted([]string{key.StoreID()}))
	}
	ev, warn, err := d.event(rec, w.by, w.reason)
	if err != nil {
		return err
	}
	next, err := operator.Preview(ledger, rec, ev)
	if _, resolves := ev.(dedupe.Resolve); err != nil && resolves &&
		(rec.State == dedupe.StateCompleted || rec.State == dedupe.StateFailed) {
		return refused("its outcome is known: it %s. "+
			"To overrule that, see claimonce release --help and claimonce forget --help", rec.State)
	}
	if err != nil {
		return err
	}
	a.plan(rec, next, warn, ledger.Now())
	ok, err := c.given(ctx, a, "This cannot be taken back.")
	if err != nil {
		return err
	}
	if !ok {
		fmt.Fprintf(a.err, "\nNothing was changed. To do it:\n  claimonce %s --if-revision %.8s --apply\n",
			quoted(withoutConsent(a.args)), rec.Revision)
		return a.printIfJSON(next)
	}
	done, err := a.write(ctx, rec, ev, w)
	if err != nil {
		return err
	}
	fmt.Fprintln(a.err, "done")
	return a.printIfJSON(done)
}

// write stores an audit entry before the decision, and another with its outcome.
func (a *app) write(ctx context.Context, rec dedupe.Record, ev dedupe.Event, w *witness) (dedupe.Record, error) {
	t, err := w.open(ctx, a)
	if err != nil {
		return rec, err
	}
	ledger, err := a.ledger(ctx, t.Observe)
	if err == nil {
		err = t.announce(ctx, a, rec)
	}
	if err != nil {
		return rec, errors.Join(err, t.end(ctx, a))
	}
	done, err := decideBy(ctx, ledger, rec, ev)
	if terr := t.end(ctx, a); err == nil {
		err = terr
	}
	return done, err
}

func decideBy(ctx context.Context, ledger *dedupe.Ledger, rec dedupe.Record, ev dedupe.Event) (dedupe.Record, error) {
	if e, ok := ev.(dedupe.Resolve); ok {
		return operator.Resolve(ctx, ledger, rec, e.Operator, e.Reason, e.To, e.Result)
	}
	e, _ := ev.(dedupe.Override) // there is no other decision
	return operator.Override(ctx, ledger, rec, e)
}

// plan says what is about to change.
func (a *app) plan(rec, next dedupe.Record, warn string, now time.Time) {
	if a.asJSON {
		return
	}
	fmt.Fprintf(a.out, "%s: %s → %s\n", harmless(rec.Key.StoreID()), rec.State, next.State)
	columns(a.out, func(line func(...string)) {
		if rec.Reason != "" {
			line("  it says", harmless(rec.Reason))
		}
		for _, step := range rec.OpenMarks() {
			line("  begun", harmless(step))
		}
		line("  after it", after(next))
		if next.State == dedupe.StateReleased &&
			(rec.State == dedupe.StateUnknown || rec.State == dedupe.StateInProgress) {
			line("  its message",
				fmt.Sprintf("comes back by itself within about %s, unless it is a dead letter by now: then %s",
					rough(comesBack(rec, now)), redriveOf(rec.Key)))
		}
		if !next.ExpiresAt.IsZero() {
			line("  remembered until", moment(now, next.ExpiresAt))
		}
	})
	if warn != "" {
		fmt.Fprintln(a.out, "  "+warn)
	}
}

// after is what a record means for the next message with its key.
func after(next dedupe.Record) string {
	switch next.State {
	case dedupe.StateCompleted:
		return "messages with this key are answered as done, and never run"
	case dedupe.StateFailed:
		return "messages with this key go to the dead letters, and never run"
	case dedupe.StateReleased:
		if next.Fingerprint == "" {
			return "the next message with this key runs, whatever it asks for"
		}
		return "the next message with this key runs"
	case dedupe.StateAbsent, dedupe.StateInProgress, dedupe.StateUnknown:
	}
	return next.State.String()
}

func (a *app) printIfJSON(rec dedupe.Record) error {
	if !a.asJSON {
		return nil
	}
	return a.print(viewOf(rec))
}

// withoutConsent returns a preview's arguments, ready for the command that applies it.
func withoutConsent(args []string) []string {
	var kept []string
	skip := false
	for _, arg := range args {
		switch {
		case skip:
			skip = false
		case arg == "--if-revision":
			skip = true
		case !strings.HasPrefix(arg, "--if-revision="):
			kept = append(kept, arg)
		}
	}
	return kept
}
