package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/store"
)

// judge reads the journal and the records, and gives the verdict.
func (s *scene) judge(ctx context.Context, began time.Time, p *producer, c *crew) (result, error) {
	bank, err := psp.Open(psp.Config{Kind: s.provider, Journal: s.journal()})
	if err != nil {
		return result{}, err
	}
	defer func() { _ = bank.Close() }()
	paid := map[string]effects{}
	for _, r := range bank.Ledger() {
		n := paid[r.Operation]
		if strings.HasPrefix(r.Reference, stepHold) {
			n.holds++
		} else {
			n.payments++
		}
		paid[r.Operation] = n
	}
	records := map[string]ending{}
	for q := (store.Query{Whole: true}); ; {
		page, err := s.store.List(ctx, q)
		if err != nil {
			return result{}, err
		}
		for _, r := range slices.DeleteFunc(page.Records, engine.IsBookmark) {
			records[r.Key.ID] = ending{r.State, r.HalfDone()}
		}
		if q.Page = page.Next; q.Page == "" {
			break
		}
	}
	v, wrong := judge(p.orders, paid, records)
	if len(wrong) > 0 {
		file := filepath.Join(s.dir, s.name+".wrong")
		fmt.Fprintf(os.Stdout, "what is wrong, also in %s:\n%s\n",
			file, strings.Join(wrong[:min(len(wrong), 20)], "\n"))
		if err := os.WriteFile(file, []byte(strings.Join(wrong, "\n")+"\n"), 0o600); err != nil {
			return result{}, err
		}
	}
	_, _, written, err := s.backlog(ctx)
	if err != nil {
		return result{}, err
	}
	r := s.count(began, v, p, c, records, written)
	r.Books, err = checkBooks(ctx, s.store, began, bank.Ledger())
	return r, err
}
