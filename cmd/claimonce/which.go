package main

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
)

// which holds the filters of the list command.
type which struct {
	state string
	is    dedupe.State
	older span
	limit int
}

func stateNames() []string {
	return []string{"unknown", "in_progress", "released", "failed", "completed"}
}

func (w *which) flags(cmd *cobra.Command) {
	f := cmd.Flags()
	f.StringVar(&w.state, "state", "", "only operations in this `state`: "+strings.Join(stateNames(), ", "))
	f.Var(&w.older, "older-than", "only operations whose last claim is older than this, as in 90m or 2d")
	f.IntVar(&w.limit, "limit", 100, "show at most this many")
	_ = cmd.RegisterFlagCompletionFunc("state",
		cobra.FixedCompletions(stateNames(), cobra.ShellCompDirectiveNoFileComp))
}

func (w *which) check(attention bool) error {
	is, known := dedupe.ParseState(w.state)
	w.is = is
	switch {
	case attention == (w.state != ""):
		return usage("say what to list: --attention for what needs a person, or --state, but not both")
	case w.state != "" && (!known || is == dedupe.StateAbsent):
		return usage("--state is %q; the states are %s", w.state, strings.Join(stateNames(), ", "))
	case w.limit < 1:
		return usage("--limit is %d; it must be positive", w.limit)
	}
	return nil
}

// scans reports whether the state needs a scan. Only unknown records are all in the index.
func (w *which) scans() bool { return w.is != dedupe.StateAbsent && w.is != dedupe.StateUnknown }

// load reads the listed records up to the limit. The list lags, so it skips those that no longer need attention.
func (w *which) load(
	ctx context.Context, ledger *dedupe.Ledger, found []dedupe.Record,
) (recs []dedupe.Record, more bool, err error) {
	for _, f := range found {
		if len(recs) == w.limit {
			return recs, true, nil
		}
		rec, err := ledger.Load(ctx, f.Key)
		if err != nil {
			return nil, false, err
		}
		if rec.NeedsAttention != 0 && (w.is == dedupe.StateAbsent || rec.State == w.is) &&
			!rec.ClaimedAt.After(ledger.Now().Add(-time.Duration(w.older))) {
			recs = append(recs, rec)
		}
	}
	return recs, false, nil
}

func (a *app) browse(ctx context.Context, s *scope, w *which, now time.Time) error {
	store, err := a.store(ctx)
	if err != nil {
		return err
	}
	rules := dedupe.Rules{SkewMargin: 5 * time.Second}
	q := dedupe.Browse{States: []dedupe.State{w.is}}
	if w.older > 0 {
		q.ClaimedBefore = now.Add(-time.Duration(w.older))
	}
	var recs []dedupe.Record
	for {
		page, err := store.Browse(ctx, q)
		if err != nil {
			return err
		}
		for _, rec := range page.Records {
			if !s.has(rec.Key) || rules.ExpiredAt(rec, now) {
				continue
			}
			if len(recs) == w.limit {
				return a.printList(recs, true, now)
			}
			recs = append(recs, rec)
		}
		if q.Page = page.Next; q.Page == "" {
			return a.printList(recs, false, now)
		}
	}
}
