package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/payout/pay"
)

// providers is one process's connection to the wallet and the bank. It implements pay.Wallet and pay.Bank.
type providers struct{ *process }

func (p providers) Reserve(ctx context.Context, key string, payout pay.Payout) (string, error) {
	return p.change(ctx, effect{call: reserve, key: key, account: payout.Account})
}

func (p providers) Capture(ctx context.Context, key, hold string) (string, error) {
	return p.endHold(ctx, capture, key, hold)
}

func (p providers) Release(ctx context.Context, key, hold string) (string, error) {
	return p.endHold(ctx, release, key, hold)
}

func (p providers) endHold(ctx context.Context, c call, key, hold string) (string, error) {
	held, found := p.books.byID(hold)
	if !found || held.call != reserve {
		return "", dedupe.Permanent(fmt.Errorf("there is no hold %q", hold))
	}
	return p.change(ctx, effect{call: c, key: key, account: held.account})
}

func (p providers) change(ctx context.Context, e effect) (string, error) {
	return p.request(ctx, e.account, e.call, func() (string, error) { return p.books.add(e), nil })
}

func (p providers) Transfer(ctx context.Context, key string, o pay.Order) (string, error) {
	return p.request(ctx, o.Account, transfer, func() (string, error) {
		s := p.books.scripts[o.Account]
		e := effect{call: transfer, key: key, account: o.Account, order: o}
		if s.end == declines {
			p.books.tell(o.Account, "transfer: declined")
			return "", dedupe.Permanent(errors.New("the receiving account is closed"))
		}
		if s.webhook != early {
			e.endsAt = time.Now().Add(pendingFor)
		}
		id := p.books.add(e)
		p.sendWebhooks(s, id)
		return id, nil
	})
}

func (p providers) Get(_ context.Context, id string) (pay.Transfer, error) {
	e, found := p.books.byID(id)
	if !found || e.call != transfer {
		return pay.Transfer{}, dedupe.Permanent(fmt.Errorf("there is no transfer %q", id))
	}
	t := pay.Transfer{Order: e.order, ID: id, Status: p.books.scripts[e.account].end.status(), CreatedAt: e.createdAt}
	if time.Now().Before(e.endsAt) {
		t.Status = pay.Pending
	}
	return t, nil
}

func (p providers) Find(_ context.Context, account, key string) (id string, found bool, err error) {
	switch p.books.scripts[account].search {
	case down:
		p.books.tell(account, "finder: the search is down")
		return "", false, errors.New("the search is down")
	case blind:
		return "", false, nil
	case works:
	}
	e, found := p.books.byKey(account, key)
	p.books.tell(account, "finder: found=%t %s", found, e.id)
	return e.id, found, nil
}

// books hold what the wallet and the bank have done. Both ignore keys: each request that arrives has an effect.
type books struct {
	scripts map[string]script // by account; never changed
	story   io.Writer
	began   time.Time

	mu      sync.Mutex
	faults  map[string]map[call]fault // by account; those that have not struck yet
	effects []effect
}

// An effect is one entry in the books.
type effect struct {
	id, key, account string
	call             call
	order            pay.Order // of a transfer
	createdAt        time.Time
	endsAt           time.Time // of a transfer
}

func newBooks(scripts []script, story io.Writer) *books {
	b := &books{scripts: map[string]script{}, faults: map[string]map[call]fault{}, story: story, began: time.Now()}
	for _, s := range scripts {
		b.scripts[s.name] = s
		b.faults[s.name] = maps.Clone(s.faults)
	}
	return b
}

// add enters an effect, and returns its id.
func (b *books) add(e effect) string {
	b.mu.Lock()
	e.id = fmt.Sprintf("%s-%d", e.call, len(b.effects)+1)
	e.createdAt = time.Now()
	b.effects = append(b.effects, e)
	b.mu.Unlock()
	b.tell(e.account, "%s: done as %s", e.call, e.id)
	return e.id
}

func (b *books) first(matches func(effect) bool) (e effect, found bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, e := range b.effects {
		if matches(e) {
			return e, true
		}
	}
	return e, false
}

func (b *books) byID(id string) (e effect, found bool) {
	return b.first(func(e effect) bool { return e.id == id })
}

func (b *books) byKey(account, key string) (e effect, found bool) {
	return b.first(func(e effect) bool { return e.account == account && e.key == key })
}

// inStatement searches all accounts for a key.
func (b *books) inStatement(key string) (e effect, found bool) {
	return b.first(func(e effect) bool { return e.key == key })
}

// counts returns how often each call has taken effect, by account.
func (b *books) counts() map[string]map[call]int {
	b.mu.Lock()
	defer b.mu.Unlock()
	counts := map[string]map[call]int{}
	for account := range b.scripts {
		counts[account] = make(map[call]int)
	}
	for _, e := range b.effects {
		counts[e.account][e.call]++
	}
	return counts
}

// takeFault returns the fault of a call, and uses it up. It returns "" if the call has no fault left.
func (b *books) takeFault(account string, c call) fault {
	b.mu.Lock()
	defer b.mu.Unlock()
	f := b.faults[account][c]
	delete(b.faults[account], c)
	return f
}

// tell adds a line about an account to the story.
func (b *books) tell(account, format string, args ...any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	fmt.Fprintf(b.story, "%3.0fs  %-17s %s\n", time.Since(b.began).Seconds(), account, fmt.Sprintf(format, args...))
}
