package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/psp"
	"github.com/claimonce/claimonce/store"
)

// Verdict is what the provider's journal and the records say about the operations that were asked for.
type Verdict struct {
	Operations   int `json:"operations"`
	Effects      int `json:"effects"`
	Double       int `json:"double_effects"` // effects beyond an operation's first
	Failed       int `json:"failed"`         // declined, and correctly without effect
	Lost         int `json:"lost"`           // unfinished, or neither paid nor declined
	Contradicted int `json:"contradicted"`   // record and journal disagree
	Strange      int `json:"strange"`        // effects that nobody asked for
}

// judge compares requests, payments and records. made maps each requested key to whether the provider declines it. paid
// counts payments by key.
func judge(made map[string]bool, paid map[string]int, records map[string]store.State) (v Verdict, wrong []string) {
	v.Operations = len(made)
	note := func(n *int, by int, key, what string) {
		*n += by
		wrong = append(wrong, fmt.Sprintf("%s: %s; payments %d, record %v", key, what, paid[key], records[key]))
	}
	for _, key := range slices.Sorted(maps.Keys(made)) {
		n, state := paid[key], records[key]
		v.Effects += n
		if n > 1 {
			note(&v.Double, n-1, key, "paid more than once")
		}
		switch {
		case state != store.StateCompleted && state != store.StateFailed, n == 0 && !made[key]:
			note(&v.Lost, 1, key, "lost")
		case (n > 0) != (state == store.StateCompleted):
			note(&v.Contradicted, 1, key, "record and journal differ")
		case state == store.StateFailed:
			v.Failed++
		}
	}
	for _, key := range slices.Sorted(maps.Keys(paid)) {
		if _, asked := made[key]; !asked {
			v.Effects += paid[key]
			note(&v.Strange, paid[key], key, "nobody asked for it")
		}
	}
	return v, wrong
}

func (s *scene) judge(ctx context.Context, began time.Time, p *producer, c *crew) (result, error) {
	made := make(map[string]bool, p.made)
	for i := range p.made {
		key := p.key(i + 1)
		made[key] = p.declined[key]
	}
	bank, err := psp.Open(psp.Config{Kind: s.provider, Journal: s.journal()})
	if err != nil {
		return result{}, err
	}
	defer func() { _ = bank.Close() }()
	paid := map[string]int{}
	for _, r := range bank.Ledger() {
		paid[r.Operation]++
	}
	records := map[string]store.State{}
	for q := (store.Query{Whole: true}); ; {
		page, err := s.store.List(ctx, q)
		if err != nil {
			return result{}, err
		}
		for _, r := range page.Records {
			records[r.Key.ID] = r.State
		}
		if q.Page = page.Next; q.Page == "" {
			break
		}
	}
	v, wrong := judge(made, paid, records)
	if len(wrong) > 0 {
		file := filepath.Join(s.dir, s.name+".wrong")
		fmt.Fprintf(os.Stdout, "what is wrong, also in %s:\n%s\n",
			file, strings.Join(wrong[:min(len(wrong), 20)], "\n"))
		if err := os.WriteFile(file, []byte(strings.Join(wrong, "\n")+"\n"), 0o600); err != nil {
			return result{}, err
		}
	}
	_, _, written, err := s.backlog(ctx)
	return s.count(began, v, p, c, records, written), err
}
