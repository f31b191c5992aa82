package exportcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/cmd/claimonce/internal/cli"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/cmdflag"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/shellword"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/store"
)

// purgeScanFlags holds the scan flags of the purge command, whose rate limit applies to writes rather than reads.
type purgeScanFlags struct {
	startCursor string
	rate        float64
}

func (s *purgeScanFlags) addFlags(cmd *cobra.Command, rate float64) {
	cmd.Flags().StringVar(&s.startCursor, "from", "", "continue from the `position` that an interrupted run printed")
	cmdflag.NumberVar(cmd.Flags(), &s.rate, "rate", rate,
		"process at most this `number` of records per second; 0 means no limit")
}

// A processPageFunc processes the page of the table that starts at the given cursor. next is "" after the last page.
type processPageFunc func(cursor string) (next string, scanned int, err error)

// scanTable calls process for each page of the table. If the scan stops partway, the error explains how to resume.
func (a *app) scanTable(ctx context.Context, start string, process processPageFunc) error {
	cursor, err := a.forEachPage(ctx, start, process)
	if err != nil && cursor != start {
		return fmt.Errorf("stopped: %w; continue with --from %s", err, shellword.Quote(cursor))
	}
	return err
}

// forEachPage calls process for each page of the table and displays progress. On error, it returns the cursor of the
// first unfinished page.
func (a *app) forEachPage(ctx context.Context, start string, process processPageFunc) (cursor string, _ error) {
	size, _ := a.DB.Store.Size(ctx) // If the size is unknown, a spinner is shown instead of a bar.
	advance, finish := a.StartProgress("items read", size.Records)
	defer finish()
	for cursor = start; ; {
		next, scanned, err := process(cursor)
		advance(scanned)
		if err != nil || next == "" {
			return cursor, err
		}
		cursor = next
		if ctx.Err() != nil {
			return cursor, context.Cause(ctx)
		}
	}
}

// throttle sleeps long enough to limit a loop to perSecond iterations per second. Zero means no limit.
func throttle(ctx context.Context, perSecond float64) error {
	if perSecond > 0 {
		backoff.Sleep(ctx, time.Duration(float64(time.Second)/perSecond))
	}
	return context.Cause(ctx)
}

func (a *app) newPurgeCmd() *cobra.Command {
	cmd := &cobra.Command{
		Use: "purge", Short: "Delete expired records from a table without TTL", Args: cmdflag.NoArgs,
		Long: `purge scans the table and deletes expired records and their results. You do not need it if the table
has TTL enabled; run "table check" to find out. purge never deletes a live record, even if the key is
claimed again at the same moment. A record that needs attention, is partially completed or has an
unknown outcome does not expire until the operation finishes or an operator makes a decision. If you
interrupt purge, it prints how to resume.

Without --apply or --yes, purge only counts the expired records. It costs half a read unit per 4 KiB
scanned and one write unit per KiB deleted.`,
		Example: `  claimonce purge
  claimonce purge --yes --rate 500`,
	}
	s := purgeScanFlags{}
	by := triage.Actor{}
	c := cli.AddConfirmFlags(cmd)
	s.addFlags(cmd, 200)
	a.DB.AddActorFlags(cmd, &by, "`text` for the audit trail")
	cmd.RunE = a.DB.WithConnection(func(ctx context.Context, _ []string) error {
		ok, err := a.Confirm(ctx, c, "This deletes all expired records.")
		if ok {
			err = a.DB.AuditTableWideChange(ctx, by, cmd.Name())
		}
		if err != nil {
			return err
		}
		return a.purgeTable(ctx, s, !ok)
	})
	return cmd
}

func (a *app) purgeTable(ctx context.Context, s purgeScanFlags, dryRun bool) error {
	scanned, deleted := 0, 0
	err := a.scanTable(ctx, s.startCursor, func(cursor string) (string, int, error) {
		page, err := a.DB.Store.Purge(ctx, store.PurgeRequest{
			Cursor: cursor, DryRun: dryRun,
			ExpiredBy: engine.FromClient(a.DB.Client.Dedupe).Rules().ExpiryCutoff(a.DB.Now()),
			Wait:      func(ctx context.Context) error { return throttle(ctx, s.rate) },
		})
		scanned += page.Scanned
		deleted += page.Deleted
		return page.NextCursor, page.Scanned, err
	})
	label := "deleted"
	if dryRun {
		label = "expired"
	}
	if a.JSON {
		err = errors.Join(err, a.PrintJSON(map[string]int{"read": scanned, label: deleted}))
	} else {
		fmt.Fprintf(a.Stdout, "%d items read, %d %s\n", scanned, deleted, label)
	}
	if err == nil && dryRun && deleted > 0 {
		a.SuggestApply()
	}
	return err
}
