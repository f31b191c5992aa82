package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
)

func (a *app) purge() *cobra.Command {
	j, c := &journey{}, &consent{}
	cmd := &cobra.Command{
		Use: "purge", Short: "Delete expired records where the table has no TTL", Args: noKey,
		Long: `purge scans the table and deletes expired records and their results. You do not need it if the table
has TTL; "table check" tells you. It never deletes a live record, even if the key is claimed again
at that moment. If you interrupt purge, it says how to continue.

Without --apply or --yes it only counts. It costs half a read unit for each 4 KiB of the table, and
a write unit for each KiB deleted.`,
		Example: `  claimonce purge
  claimonce purge --yes --rate 500`,
	}
	j.flags(cmd, 200, "delete so many")
	a.applyFlags(cmd, c)
	w := a.witnessFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		ok, err := c.given(cmd.Context(), a, "Expired records are deleted.")
		if ok {
			err = w.announceTable(cmd.Context(), a)
		}
		if err != nil {
			return err
		}
		return a.purgeAll(cmd.Context(), j, ok)
	}
	return cmd
}

func (a *app) purgeAll(ctx context.Context, j *journey, ok bool) error {
	store, err := a.store(ctx)
	if err != nil {
		return err
	}
	ledger, err := a.ledger(ctx, nil)
	if err != nil {
		return err
	}
	read, deleted, pace := 0, 0, newPace(j.rate)
	err = j.run(ctx, a, store, func(ctx context.Context, from string) (string, int, error) {
		done, err := store.Purge(ctx, dedupe.Purge{
			Page: from, ExpiredBy: ledger.Rules().AbsenceTime(ledger.Now()), DryRun: !ok, Wait: pace.wait,
		})
		read, deleted = read+done.Read, deleted+done.Deleted
		return done.Next, done.Read, err
	})
	word := "deleted"
	if !ok {
		word = "expired"
	}
	if a.asJSON {
		_ = a.print(map[string]int{"read": read, word: deleted})
	} else {
		fmt.Fprintf(a.out, "%d items read, %d %s\n", read, deleted, word)
	}
	if err == nil && !ok && deleted > 0 {
		fmt.Fprintf(a.err, "\nNothing was deleted. To do it:\n  claimonce %s --apply\n", quoted(a.args))
	}
	return err
}
