package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
)

func (a *app) list() *cobra.Command {
	var attention bool
	w := &which{}
	cmd := &cobra.Command{
		Use:   "list --attention | --state STATE",
		Short: "List operations that need a person, or that are in a state",
		Long: `list --attention shows the operations that need a person, the longest waiting first. Their outcome
is or was unknown, their attempts are used up, or no message came to retry them. An operation that
runs again is marked, and stays listed until it ends. This costs sixteen index queries of half a
read unit each, and one read for each operation shown.

list --state shows the operations in one state. For unknown, the cost is the same. For any other
state it scans the table until it has found --limit operations, at half a read unit for each 4 KiB.`,
		Example: `  claimonce list --attention
  claimonce list --attention --operation refund --json
  claimonce list --state in_progress --older-than 1h`,
		Args: noKey,
	}
	s := a.scopeFlags(cmd)
	cmd.Flags().BoolVar(&attention, "attention", false, "list the operations that need a person")
	w.flags(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := w.check(attention); err != nil {
			return err
		}
		ledger, err := a.ledger(cmd.Context(), nil)
		if err != nil {
			return err
		}
		if w.scans() {
			return a.browse(cmd.Context(), s, w, ledger.Now())
		}
		found, err := attentionList(cmd.Context(), ledger, s)
		if err != nil {
			return err
		}
		recs, more, err := w.load(cmd.Context(), ledger, found)
		if err != nil {
			return err
		}
		return a.printList(recs, more, ledger.Now())
	}
	return cmd
}

// attentionList returns the keys on the attention list, the longest waiting first.
func attentionList(ctx context.Context, ledger *dedupe.Ledger, s *scope) ([]dedupe.Record, error) {
	var found []dedupe.Record
	for page := ""; ; {
		got, err := ledger.List(ctx, dedupe.Query{Attention: true, Page: page})
		if err != nil {
			return found, err
		}
		for _, rec := range got.Records {
			if s.has(rec.Key) {
				found = append(found, rec)
			}
		}
		if page = got.Next; page == "" {
			slices.SortStableFunc(found, func(x, y dedupe.Record) int { return x.AttentionAt.Compare(y.AttentionAt) })
			return found, nil
		}
	}
}

func (a *app) printList(recs []dedupe.Record, more bool, now time.Time) error {
	if a.asJSON {
		for _, rec := range recs {
			v := viewOf(rec)
			v.UnderWay = underWay(rec, now)
			if err := a.print(v); err != nil {
				return err
			}
		}
		return nil
	}
	if len(recs) == 0 {
		fmt.Fprintln(a.out, "nothing found")
		return nil
	}
	columns(a.out, func(line func(...string)) {
		line("WAITS", "STATE", "OPERATION", "TENANT", "WHY", "ID")
		for _, rec := range recs {
			line(age(now, waitsSince(rec)), rec.State.String(), harmless(rec.Key.Operation), harmless(rec.Key.Tenant),
				short(whyListed(rec, now), 50), quoted([]string{harmless(rec.Key.StoreID())}))
		}
	})
	if more {
		fmt.Fprintln(a.out, "there are more: see --limit")
	}
	fmt.Fprintln(a.out, "\nclaimonce inspect ID tells more, and what can be done")
	return nil
}

func whyListed(rec dedupe.Record, now time.Time) string {
	switch {
	case underWay(rec, now):
		return "under way again: nothing to do"
	case rec.State == dedupe.StateInProgress && now.After(rec.LockedUntil.Add(skewMargin)):
		return "its worker is gone"
	}
	return rec.Reason
}

func waitsSince(rec dedupe.Record) time.Time {
	if rec.NeedsAttention != 0 {
		return rec.AttentionAt
	}
	return rec.ClaimedAt
}
