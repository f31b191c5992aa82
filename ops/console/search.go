package console

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/admin"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

type searchPage struct {
	admin.Scope
	Query   string
	Matches []dedupe.Key
	Ask     bool // The key needs an operation's name.
	Hash    string
	Scan    *scanOffer
}

// search finds a key, a whole id or a hash. If the text names two operations, the person chooses.
func (c *Console) search(ctx context.Context, v visit) (page, error) {
	s := searchPage{Query: v.field("q"), Scope: admin.Scope{
		Tenant:    cmp.Or(c.cfg.Scope.Tenant, v.field("tenant")),
		Operation: cmp.Or(c.cfg.Scope.Operation, v.field("operation")),
	}}
	if s.Query == "" {
		return page{location: "./"}, nil
	}
	keys, hash := admin.Parse(s.Scope, s.Query)
	s.Hash = hash
	s.Ask = hash == "" && len(keys) == 0
	if key, ok := c.keys.get(hash); ok && s.Has(key) {
		keys = append(keys, key)
	}
	for _, key := range keys {
		if _, err := c.load(ctx, key.StoreID()); err == nil {
			s.Matches = append(s.Matches, key)
		} else if !errors.Is(err, admin.ErrNotFound) {
			return page{}, err
		}
	}
	listed := c.watcher.look(ctx)
	s.match(listed.waiting, func(k dedupe.Key) bool { return k.ID == s.Query || k.Hash() == cmp.Or(hash, s.Query) })
	if len(s.Matches) == 1 && !s.Ask {
		return page{location: linkTo(s.Matches[0])}, nil
	}
	s.match(listed.waiting, func(k dedupe.Key) bool { return strings.Contains(k.ID, s.Query) })
	if s.Hash != "" {
		s.Scan = c.offerScan(ctx)
	}
	return page{template: "search", Title: "Search", Data: s}, cmp.Or(listed.Err, listed.OthersErr, listed.UnsentErr)
}

func (s *searchPage) match(waiting []store.Record, fits func(dedupe.Key) bool) {
	for i := 0; i < len(waiting) && len(s.Matches) < maxRows; i++ {
		if key := waiting[i].Key; s.Has(key) && fits(key) && !slices.Contains(s.Matches, key) {
			s.Matches = append(s.Matches, key)
		}
	}
}

const (
	scanBudget = 1_000_000 // records
	scanRate   = 2000      // records a second
	scanPage   = 1000      // records

	// DynamoDB on demand costs $0.125 for a million read units. A unit scans eight records of 1 KiB:
	// https://aws.amazon.com/dynamodb/pricing/on-demand/
	dollarsPerRecord = 0.125 / 1e6 / 8
)

// A scanOffer tells the cost of a scan before it starts.
type scanOffer struct {
	Size, Budget, Rate int64
	Dollars            float64
}

// hidesTableSize is true if the table holds other people's records, whose number says how much business they do.
// Without Hosts the console serves this machine, whose user can ask the store anyway.
func (c *Console) hidesTableSize() bool {
	return admin.Scope(c.cfg.Scope) != admin.Scope{} && len(c.cfg.Hosts) > 0
}

func (c *Console) offerScan(ctx context.Context) *scanOffer {
	records := engine.LedgerOf(c.client.Ledger).Store().Describe()
	if records.List == nil {
		return nil
	}
	var size int64
	if records.Size != nil && !c.hidesTableSize() {
		size, _ = records.Size(ctx) // The budget bounds the cost even without the estimate.
	}
	return &scanOffer{size, scanBudget, scanRate, scanBudget * dollarsPerRecord}
}

// A scanner searches the table for a hash, one scan at a time.
type scanner struct {
	mu     sync.Mutex
	state  scanState
	cancel context.CancelFunc
}

type scanState struct {
	Hash    string
	Read    int
	Running bool
	Found   dedupe.Key
	Err     error
	next    string // the page that a stopped scan continues at
}

func (c *Console) startScan(ctx context.Context, v visit) (page, error) {
	store := engine.LedgerOf(c.client.Ledger).Store().Describe()
	hash := v.field("hash")
	if store.List == nil || hash == "" {
		return page{}, statusError{http.StatusBadRequest, "A scan needs a hash, and a store that can be scanned."}
	}
	s := &c.scanner
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state.Running {
		return page{location: "scan"}, nil
	}
	if s.state.Hash != hash || s.state.Err == nil {
		s.state = scanState{Hash: hash}
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	s.cancel = cancel
	s.state.Running = true
	s.state.Err = nil
	go func(state scanState) {
		defer cancel()
		state.Err = s.run(ctx, store, admin.Scope(c.cfg.Scope), &state)
		if ctx.Err() != nil {
			state.Err = errors.New("it was stopped")
		}
		state.Running = false
		s.publish(state)
	}(s.state)
	return page{location: "scan"}, nil
}

func (s *scanner) run(ctx context.Context, records store.Traits, scope admin.Scope, state *scanState) error {
	for limit := state.Read + scanBudget; state.Read < limit; {
		got, err := records.List(ctx, store.Query{Whole: true, Page: state.next, Limit: scanPage})
		if err != nil {
			return err
		}
		state.Read += got.Read
		state.next = got.Next
		for _, rec := range got.Records {
			if rec.Key.Hash() == state.Hash && scope.Has(rec.Key) {
				state.Found = rec.Key
				return nil
			}
		}
		if got.Next == "" {
			return nil
		}
		s.publish(*state)
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Second * scanPage / scanRate):
		}
	}
	return errors.New("it has used up its budget")
}

func (s *scanner) publish(state scanState) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.state = state
}

func (s *scanner) stop() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state.Running {
		s.cancel()
	}
}

func (c *Console) stopScan(context.Context, visit) (page, error) {
	c.scanner.stop()
	return page{location: "scan"}, nil
}

func (c *Console) showScan(context.Context, visit) (page, error) {
	c.scanner.mu.Lock()
	defer c.scanner.mu.Unlock()
	if c.scanner.state.Hash == "" {
		return page{location: "./"}, nil
	}
	return page{template: "scan", Title: "Scan", Data: c.scanner.state}, nil
}
