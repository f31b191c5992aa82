package main

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/ops/operator"
)

func (a *app) archive() *cobra.Command {
	cmd := &cobra.Command{
		Use: "archive --to FILE", Short: "Copy finished records to a file, and remove expired ones", Args: noKey,
		Long: `archive appends completed and failed records to a file, with their stored results, as one JSON
object per line. --remove then deletes the expired ones from the table. The others stay, because they
still answer duplicates. A record that is archived twice has the same id and revision.

A record whose keys were voided at the provider never expires. Once its last claim is older than the
window, --remove deletes only its result. Duplicates are then answered without one.

A table's TTL deletes records within days of their expiry, so archive at least once per window. If
you interrupt archive, it says how to continue. It costs half a read unit for each 4 KiB of the
table.`,
		Example: `  claimonce archive --to refunds-2026.jsonl --older-than 7d
  claimonce archive --to refunds-2026.jsonl --remove`,
	}
	r, by, f := &archiver{app: a}, operator.Actor{}, cmd.Flags()
	path := f.String("to", "", "`file` to append the records to (required)")
	durationVar(f, &r.olderThan, "older-than", "only if the last claim is older than this, as in 48h or 7d")
	f.BoolVar(&r.remove, "remove", false, "delete expired records once their copies are on disk")
	r.add(cmd, 500)
	a.actorFlags(cmd, &by, "`text` for the audit trail")
	cmd.RunE = a.connected(func(ctx context.Context, _ []string) (err error) {
		if *path == "" {
			return usage("name the file with --to")
		}
		if r.remove {
			if err := a.announceTable(ctx, by, cmd.Name()); err != nil {
				return err
			}
		}
		if r.file, err = os.OpenFile(*path, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600); err != nil {
			return err
		}
		err = a.scan(ctx, r.from, func(at string) (string, int, error) { return r.page(ctx, at) })
		return errors.Join(err, r.file.Close(), r.printCounts())
	})
	return cmd
}

func (r *archiver) printCounts() error {
	if r.asJSON {
		return r.print(map[string]int{"copied": r.copied, "removed": r.removed, "stripped": r.stripped})
	}
	fmt.Fprintf(r.out, "%d records copied to %s, %d removed from the table\n", r.copied, r.file.Name(), r.removed)
	if r.stripped > 0 {
		fmt.Fprintf(r.out, "%d that never expire are left without their results\n", r.stripped)
	}
	return nil
}
