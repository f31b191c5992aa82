package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
)

var errNothing = errors.New("nothing is stored under this key: " +
	"it was never claimed in this table, or its window has passed. Check --table, --operation and --tenant")

func (a *app) inspect() *cobra.Command {
	var result, scan bool
	var trail string
	cmd := &cobra.Command{
		Use:   "inspect KEY",
		Short: "Show one operation and what you can do about it",
		Long: `inspect shows an operation's record, the keys that the provider knows it by, and what you can do. It
costs one read.

KEY is the whole id that "list" shows, or the operation's key with --operation and --tenant. If you
have only a hash from a log or a dead letter, write hash:af23161d126f788c. inspect looks for it on
the attention list, or with --scan in the whole table.

With --audit-table it also shows the operation's history.`,
		Example: `  claimonce inspect 4:acme6:refundorder-17
  claimonce inspect order-17 --operation refund --tenant acme --result
  claimonce inspect hash:af23161d126f788c --scan`,
		Args: oneKey, ValidArgsFunction: a.completeKey,
	}
	s := a.scopeFlags(cmd)
	cmd.Flags().BoolVar(&result, "result", false,
		"also show the stored result, and a fingerprint made without a secret; both may reveal personal data")
	cmd.Flags().BoolVar(&scan, "scan", false, "look for a hash in the whole table: half a read unit for each 4 KiB")
	cmd.Flags().StringVar(&trail, "audit-table", a.env("CLAIMONCE_AUDIT_TABLE"),
		"DynamoDB `name` of the audit trail's table; CLAIMONCE_AUDIT_TABLE sets a default")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		key, err := a.find(cmd, s, args[0], scan)
		if err != nil {
			return err
		}
		ledger, err := a.ledger(cmd.Context(), nil)
		if err != nil {
			return err
		}
		rec, err := ledger.Load(cmd.Context(), key)
		if err != nil {
			return err
		}
		if rec.State == dedupe.StateAbsent {
			return coded{exitNothing, errNothing}
		}
		v := viewOf(rec)
		v.UnderWay = underWay(rec, ledger.Now())
		if result {
			v.Fingerprint = rec.Fingerprint
		}
		if result && rec.State == dedupe.StateCompleted {
			res, err := readResult(cmd.Context(), ledger, rec)
			if err != nil {
				return err
			}
			v.Result = &resultView{
				Status: res.Status, ContentType: res.ContentType, Missing: res.Omitted, Body: res.Body,
			}
		}
		if trail != "" {
			if v.History, err = a.history(cmd.Context(), trail, key); err != nil {
				fmt.Fprintln(a.err, "claimonce: without its history:", err) // the record alone is worth seeing
			}
		}
		if a.asJSON {
			return a.print(v)
		}
		a.show(v, ledger.Now())
		for i, e := range v.History {
			if i == 0 {
				fmt.Fprintln(a.out, "\nWhat happened to it:")
			}
			fmt.Fprintln(a.out, "  "+entryLine(e))
		}
		fmt.Fprintf(a.out, "\n%s\n", advice(rec, ledger.Rules(), ledger.Now()))
		return nil
	}
	return cmd
}

// show prints the fields that are set, the most useful first.
func (a *app) show(v view, now time.Time) {
	columns(a.out, func(line func(...string)) {
		text := func(name, value string) {
			if value != "" {
				line(name, harmless(value))
			}
		}
		at := func(name string, t time.Time) {
			if !t.IsZero() {
				line(name, moment(now, t))
			}
		}
		text("operation", v.Operation)
		text("tenant", v.Tenant)
		text("key", v.Key)
		text("hash in logs", v.KeyHash)
		text("fingerprint", v.Fingerprint)
		text("state", v.State)
		text("why", v.Reason)
		if (v.Exhausted || v.WasUnknown) && !v.UnderWay {
			at("awaits action since", v.AttentionAt)
		}
		if v.Attempt > 0 {
			text("attempts", strconv.Itoa(v.Attempt))
		}
		for _, s := range v.Steps {
			undone := ""
			if s.Undone {
				undone = ", undone since"
			}
			line("begun", fmt.Sprintf("%s at %s%s", harmless(s.Step), moment(now, s.At), undone))
			for _, k := range s.Keys {
				line("  provider's key", k)
			}
		}
		if v.Attempt < 2 || !v.FirstAttemptAt.Equal(v.ClaimedAt) { // else it is the first since somebody released it
			at("first attempt", v.FirstAttemptAt)
		}
		at("last claim", v.ClaimedAt)
		if v.State == dedupe.StateInProgress.String() || v.State == dedupe.StateUnknown.String() {
			at("lease until", v.LockedUntil)
		}
		at("a reconciler has it until", v.TakenUntil)
		if v.Outgoing > 0 {
			sent := "not sent yet"
			if !v.DispatchedAt.IsZero() {
				sent = "sent " + moment(now, v.DispatchedAt)
			}
			line("messages", fmt.Sprintf("%d, %s", v.Outgoing, sent))
		}
		if r := v.Result; r != nil && r.Body != nil {
			text("result", strings.TrimSpace(string(r.Body))) // a shell's echo ends with a new line
		} else if r != nil {
			text("no result", r.Missing)
		}
		at("remembered until", v.ExpiresAt)
		text("id", v.ID)
	})
}

// readResult also reads compressed results. The ledger that writes has no Keeper, because the workers may have none.
func readResult(ctx context.Context, l *dedupe.Ledger, rec dedupe.Record) (_ dedupe.Result, err error) {
	cfg := l.Config()
	if cfg.Results, err = results.New(results.Config{}); err != nil {
		return dedupe.Result{}, err
	}
	if l, err = dedupe.NewLedger(l.Store(), cfg); err != nil {
		return dedupe.Result{}, err
	}
	return l.Result(ctx, rec)
}
