package main

import (
	"context"
	"errors"
	"fmt"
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
		s, e := p.books.scripts[o.Account], effect{call: transfer, key: key, account: o.Account, order: o}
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
