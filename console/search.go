package console

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/operator"
)

type searchPage struct {
	operator.Scope
	Query   string
	Matches []dedupe.Key
	Ask     bool // The key needs an operation's name.
	Hash    string
	Scan    *scanOffer
}

// search finds a key, a whole id or a hash. It costs at most one read, besides the shared look.
func (c *Console) search(ctx context.Context, v visit) (page, error) {
	s := searchPage{Query: v.field("q"), Scope: operator.Scope{
		Tenant:    cmp.Or(c.cfg.Scope.Tenant, v.field("tenant")),
		Operation: cmp.Or(c.cfg.Scope.Operation, v.field("operation")),
	}}
	if s.Query == "" {
		return page{location: "./"}, nil
	}
	ref, err := s.Parse(s.Query)
	s.Hash, s.Ask = ref.Hash, errors.Is(err, operator.ErrNoOperation)
	if key, ok := c.keys.get(ref.Hash); ok {
		return page{location: linkTo(key)}, nil
	}
	if err == nil && ref.Hash == "" {
		if _, err := c.load(ctx, ref.Key.StoreID()); !errors.Is(err, operator.ErrNotFound) {
			return page{location: linkTo(ref.Key)}, err
		}
	}
	listed := c.watcher.look(ctx)
	for i := range listed.waiting {
		switch key := listed.waiting[i].Key; {
		case s.Hash != "" && key.Hash() == s.Hash:
			return page{location: linkTo(key)}, nil
		case len(s.Matches) < maxRows && s.Has(key) && strings.Contains(key.ID, s.Query):
			s.Matches = append(s.Matches, key)
		}
	}
	if s.Hash != "" {
		s.Scan = c.offerScan(ctx)
	}
	return page{template: "search", Title: "Search", Data: s}, listed.Err
}
