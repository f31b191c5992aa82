package main

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

func (a *app) inspect() *cobra.Command {
	cmd := &cobra.Command{
		Use: "inspect KEY", Short: "Show one operation and what you can do about it",
		Long: `inspect shows an operation's record, its labels, and what you can do. For each step it shows whether it
is finished, declined or in doubt, with the provider's id and keys. It costs one read.

KEY is the whole id that "list" shows, or the operation's key with --operation and --tenant. If you
have only a hash from a log or a dead letter, write hash:af23161d126f788c. inspect looks for it on
the attention list, or with --scan in the whole table.

With --audit-table it also shows the operation's history.`,
		Example: `  claimonce inspect 4:acme6:refundorder-17
  claimonce inspect order-17 --operation refund --tenant acme --result
  claimonce inspect hash:af23161d126f788c --scan`,
		Args: oneKey, ValidArgsFunction: a.completeKey,
	}
	var scope operator.Scope
	a.scopeFlags(cmd, &scope)
	result := cmd.Flags().Bool("result", false,
		"also show the result, the provider's ids and the fingerprint, which may reveal personal data")
	scan := cmd.Flags().Bool("scan", false, "search the whole table for a hash, at half a read unit per 4 KiB")
	cmd.RunE = a.connected(func(ctx context.Context, args []string) error {
		rec, err := a.find(ctx, cmd, scope, args[0], *scan)
		if err != nil {
			return err
		}
		return a.printRecord(ctx, rec, *result)
	})
	return cmd
}

func (a *app) printRecord(ctx context.Context, rec store.Record, withResult bool) (err error) {
	v := a.viewOf(rec)
	if withResult {
		v.Fingerprint = rec.Fingerprint
		v.Steps = stepViews(a.desk.StepsWithIDs(rec))
	}
	if withResult && (rec.State == store.StateCompleted || rec.Result != nil) {
		res, err := a.desk.Result(ctx, rec)
		if err != nil {
			return err
		}
		v.Result = &resultView{Status: res.Status, ContentType: res.ContentType, Missing: res.Omitted, Body: res.Body}
	}
	if a.audit != nil {
		if v.History, err = audit.History(ctx, a.audit, rec.Key); err != nil {
			a.warn(fmt.Errorf("the history is missing: %w", err)) // The record alone is worth seeing.
		}
	}
	if a.asJSON {
		return a.print(v)
	}
	columns(a.out, func(line func(...string)) { fields{line, a.now()}.record(v) })
	if len(v.History) > 0 {
		fmt.Fprintln(a.out, "\nHistory:")
	}
	for _, e := range v.History {
		fmt.Fprintln(a.out, "  "+entryLine(e))
	}
	a.printAdvice(rec)
	return nil
}
