package main

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
)

// A job is one effect that the shop has ordered.
type job struct{ kind, order string }

// books hold what the providers have really done.
type books struct {
	bankIsDown atomic.Bool

	mu      sync.Mutex
	effects map[job][]string // the key of each effect
}

// add notes an effect. A provider that knows keys does nothing for a key that it has seen.
func (b *books) add(j job, key string, knowsKeys bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !knowsKeys || !slices.Contains(b.effects[j], key) {
		b.effects[j] = append(b.effects[j], key)
	}
}

func (b *books) keysOf(j job) []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Clone(b.effects[j])
}

// undone counts the jobs of one kind that have had no effect.
func (b *books) undone(kind string, jobs []job) (n int) {
	for _, j := range jobs {
		if j.kind == kind && len(b.keysOf(j)) == 0 {
			n++
		}
	}
	return n
}

var errBankDown = errors.New("the bank answers 503")

// Bank pays for every request, even for a key that it has seen.
type Bank struct{ *process }

// Refund pays. The process crashes before it hears the answer about one order.
func (b Bank) Refund(_ context.Context, key string, o Order) (id string, _ error) {
	if b.books.bankIsDown.Load() {
		return "", dedupe.Unavailable(errBankDown)
	}
	if err := b.request(job{"refund", o.ID}, key, false); err != nil {
		return "", err
	}
	if o.ID == fatalOrder && len(b.books.keysOf(job{"refund", o.ID})) == 1 {
		b.crash()
		return "", errDead
	}
	return "re-" + o.ID, nil
}

// Find says whether the bank has paid a request with the question's key.
func (b Bank) Find(_ context.Context, q reconcile.Question) (id string, found bool, _ error) {
	if b.books.bankIsDown.Load() {
		return "", false, errBankDown
	}
	order := q.Operation.ID
	return "re-" + order, slices.Contains(b.books.keysOf(job{"refund", order}), q.Key), nil
}

// Mailer sends one mail for each key.
type Mailer struct{ *process }

// Send tells the customer about the refund.
func (m Mailer) Send(_ context.Context, key string, o Order) (id string, _ error) {
	return "mail-" + o.ID, m.request(job{"mail", o.ID}, key, true)
}

// SendVoucher sends the customer a voucher.
func (m Mailer) SendVoucher(_ context.Context, key string, o Order) (id string, _ error) {
	return "voucher-" + o.ID, m.request(job{"voucher", o.ID}, key, true)
}

// Printer writes invoices. The name of the file acts as a key.
type Printer struct{ *process }

// Render writes an order's invoice.
func (p Printer) Render(_ context.Context, o Order) error {
	return p.request(job{"invoice", o.ID}, o.ID+".pdf", true)
}
