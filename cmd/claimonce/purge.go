package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

func (a *app) purge() *cobra.Command {
	cmd := &cobra.Command{
		Use: "purge", Short: "Delete expired records from a table without TTL", Args: noKey,
		Long: `purge scans the table and deletes expired records and their results. You do not need it if the table
has TTL; "table check" tells you. It never deletes a live record, even if the key is claimed again
at that moment. A record that is listed, half done or in doubt does not expire until it ends or a
person decides. If you interrupt purge, it says how to continue.

Without --apply or --yes it only counts. It costs half a read unit for each 4 KiB of the table, and
a write unit for each KiB deleted.`,
		Example: `  claimonce purge
  claimonce purge --yes --rate 500`,
	}
	s, by, c := scanFlags{}, operator.Actor{}, consentFlags(cmd)
	s.add(cmd, 200)
	a.actorFlags(cmd, &by, "`text` for the audit trail")
	cmd.RunE = a.connected(func(ctx context.Context, _ []string) error {
		ok, err := c.given(ctx, a, "This deletes all expired records.")
		if ok {
			err = a.announceTable(ctx, by, cmd.Name())
		}
		if err != nil {
			return err
		}
		return a.purgeTable(ctx, s, !ok)
	})
	return cmd
}

func (a *app) purgeTable(ctx context.Context, s scanFlags, dryRun bool) error {
	read, deleted := 0, 0
	err := a.scan(ctx, s.from, func(at string) (string, int, error) {
		page, err := a.store.Purge(ctx, store.Purge{
			Page: at, ExpiredBy: (*engine.Ledger)(a.desk.Ledger).Rules().AbsenceTime(a.now()), DryRun: dryRun,
			Wait: func(ctx context.Context) error { return pace(ctx, s.rate) },
		})
		read, deleted = read+page.Read, deleted+page.Deleted
		return page.Next, page.Read, err
	})
	word := "deleted"
	if dryRun {
		word = "expired"
	}
	if a.asJSON {
		err = errors.Join(err, a.print(map[string]int{"read": read, word: deleted}))
	} else {
		fmt.Fprintf(a.out, "%d items read, %d %s\n", read, deleted, word)
	}
	if err == nil && dryRun && deleted > 0 {
		a.suggestApply()
	}
	return err
}
