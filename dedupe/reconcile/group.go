package reconcile

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/setting"
	"github.com/claimonce/claimonce/store"
)

// A Group runs the runners of several operations with one scan of their table, and one reading of its attention list.
// A consumer makes its own. It is safe for concurrent use.
type Group struct {
	// runners are sorted by operation, so that every process names the group alike. There is at least one.
	runners []*Runner

	others atomic.Pointer[map[string]Backlog] // see OtherUnsent
}

// NewGroup joins runners that have the same store, ScanEvery and ScanRate. Run the group in place of them.
func NewGroup(runners ...*Runner) (*Group, error) {
	if len(runners) == 0 || slices.Contains(runners, nil) {
		return nil, errors.New("reconcile: a group needs at least one runner, and none may be nil")
	}
	g := &Group{runners: slices.SortedFunc(slices.Values(runners), func(a, b *Runner) int {
		return strings.Compare(a.operation, b.operation)
	})}
	var p setting.Problems
	for i, r := range g.runners[1:] {
		before := g.runners[i]
		p.If(r.operation == before.operation, "two runners have the operation %q; run one of them alone", r.operation)
		p.If(differ(r.ledger.Store(), before.ledger.Store()),
			"%q and %q have different stores; give their ledgers the same one", before.operation, r.operation)
		p.If(r.cfg.ScanEvery != before.cfg.ScanEvery || r.cfg.ScanRate != before.cfg.ScanRate,
			"%q and %q differ in ScanEvery or ScanRate; give them the same", before.operation, r.operation)
	}
	if err := errors.Join(p...); err != nil {
		return nil, fmt.Errorf("reconcile: the group cannot be built: %w", err)
	}
	return g, nil
}

// differ trusts two stores of one type that Go cannot compare.
func differ(a, b store.Store) bool {
	return reflect.TypeOf(a) != reflect.TypeOf(b) || reflect.ValueOf(a).Comparable() && a != b
}

func (r *Runner) alone() *Group { return &Group{runners: []*Runner{r}} }

// first is the runner whose store and settings the scan uses, and which reports the scan's errors.
func (g *Group) first() *Runner { return g.runners[0] }

// runnerOf returns nil for a record of another operation.
func (g *Group) runnerOf(key dedupe.Key) *Runner {
	for _, r := range g.runners {
		if r.operation == key.Operation {
			return r
		}
	}
	return nil
}

// Run is [Runner.Run] for all runners.
func (g *Group) Run(ctx context.Context) error {
	var all sync.WaitGroup
	for _, r := range g.runners {
		all.Go(func() { r.serve(ctx) })
	}
	all.Go(func() { g.newSharedList().run(ctx) })
	if g.first().cfg.ScanEvery != NeverScan {
		g.newSharedScan().run(ctx)
	}
	all.Wait()
	return nil
}

// Check is [Runner.Check] for all runners.
func (g *Group) Check(ctx context.Context) error {
	first := g.first()
	try := func(q store.Query) error {
		return recovering(func() error {
			_, err := first.ledger.List(ctx, q)
			return err
		})
	}
	var listErr, scanErr error
	if err := try(store.Query{Attention: true, Limit: 1}); err != nil {
		listErr = fmt.Errorf("reconcile: the attention list cannot be read, "+
			"so nobody would learn that an operation waits for a person: %w", err)
	}
	if first.cfg.ScanEvery == NeverScan {
		return listErr
	}
	if err := try(store.Query{Undispatched: true, Limit: 1}); err != nil {
		scanErr = fmt.Errorf("reconcile: the records cannot be scanned, "+
			"so nobody would find an operation whose worker and message are gone: %w", err)
	}
	return errors.Join(listErr, scanErr)
}
