package runbooks

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/ops/compare"
	"github.com/claimonce/claimonce/store"
)

// keyRetention is how long the provider remembers an idempotency key under SameKey.
const keyRetention = 24 * time.Hour

// searchDelay is how long a payment takes to appear in the provider's search under LateSearch. It exceeds the total
// time taken by the other events in a history.
const searchDelay = 6 * time.Hour

var errProvider = errors.New("the provider reports an error")

// A providerState is the model checker's payment provider. It knows what was really paid for each step of the handler,
// so the invariants are checked against it. Restoring a backup of the store does not change it. Its slices are shared
// between search states, so clip or clone them before modifying them.
type providerState struct {
	payments     []payment
	responses    []cachedProviderResponse
	hasForgotten bool // The cached responses have expired, which happens at most once per history.
}

type payment struct {
	id, step, key string
	reversed      bool // declined later, or compensated
	hidden        bool // not yet visible in the provider's search
}

// A cachedProviderResponse is what the provider replays for an idempotency key. A response with neither paymentID nor
// needsNewKey represents a decline.
type cachedProviderResponse struct {
	key         string
	paymentID   string
	needsNewKey bool // a temporary rejection; a retry can succeed only with a new key
}

func (r cachedProviderResponse) result() (string, error) {
	switch {
	case r.paymentID != "":
		return r.paymentID, nil
	case r.needsNewKey:
		return "", dedupe.RetryWithNewKey(errProvider)
	}
	return "", dedupe.Permanent(errProvider)
}

// paymentID returns the ID of the step's payment, or "" if there is none or it was reversed.
func (p *providerState) paymentID(step string) string {
	for _, paid := range p.payments {
		if paid.step == step && !paid.reversed {
			return paid.id
		}
	}
	return ""
}

func (p *providerState) hasPaid(step string) bool { return p.paymentID(step) != "" }

// showsPayment is like hasPaid, but considers only payments that an operator can see in the provider's search.
func (p *providerState) showsPayment(step string) bool {
	return slices.ContainsFunc(p.payments, func(paid payment) bool {
		return paid.step == step && !paid.reversed && !paid.hidden
	})
}

func (p *providerState) cachedResponse(key string) (cachedProviderResponse, bool) {
	for _, r := range p.responses {
		if r.key == key {
			return r, true
		}
	}
	return cachedProviderResponse{}, false
}

// cacheResponse keeps the first response for each key.
func (p *providerState) cacheResponse(r cachedProviderResponse) {
	if _, known := p.cachedResponse(r.key); !known {
		p.responses = append(slices.Clip(p.responses), r)
	}
}

func (p *providerState) reverseAll() {
	p.payments = slices.Clone(p.payments)
	for i := range p.payments {
		p.payments[i].reversed = true
	}
}

// statement lists the payments that have not been reversed, omitting the first skip payments. After a restore, the
// operator reads it to find the lost payments. skip models a statement that begins at the backup.
func (p *providerState) statement(skip int) (lines []compare.StatementLine) {
	for i, paid := range p.payments[skip:] {
		if !paid.reversed {
			lines = append(lines, compare.StatementLine{Number: i + 1, Reference: paid.key, ID: paid.id})
		}
	}
	return lines
}

// pay handles a request that reaches the provider.
func (m *model) pay(step, key string) (string, error) {
	if r, known := m.provider.cachedResponse(key); known {
		return r.result()
	}
	m.checkPaymentInvariants(step)
	id := "re_" + strconv.Itoa(len(m.provider.payments))
	paid := payment{id: id, step: step, key: key, hidden: m.scenario.LateSearch}
	m.provider.payments = append(slices.Clip(m.provider.payments), paid)
	return m.cacheProviderResponse(cachedProviderResponse{key: key, paymentID: id})
}

// cacheProviderResponse returns r's result, caching it only under SameKey. The other recovery strategies must be safe
// even if the provider does not deduplicate requests.
func (m *model) cacheProviderResponse(r cachedProviderResponse) (string, error) {
	if m.scenario.Recovery == SameKey {
		m.provider.cacheResponse(r)
	}
	return r.result()
}

// lookup is the reconciler's lookup function. Under Void, it also blocks the key at the provider, so that a delayed
// request cannot pay after a "not found".
func (m *model) lookup(_ context.Context, q reconcile.Query) (id string, found bool, err error) {
	if m.scenario.Recovery == Void {
		m.provider.cacheResponse(cachedProviderResponse{key: q.DownstreamKey})
	}
	for _, paid := range m.provider.payments {
		if paid.key == q.DownstreamKey && !paid.reversed && !paid.hidden {
			return paid.id, true, nil
		}
	}
	return "", false, nil
}

func (m *model) providerEvents() []possibleEvent {
	return []possibleEvent{
		{
			name: "the provider declines the pending payment", cost: searchBudgetUsed{faults: 1},
			applyFunc: m.reverseCompletedPayment,
		},
		{name: "a day passes, and the provider forgets its keys", applyFunc: m.expireProviderKeys},
		{name: "maxLatency passes, and the search catches up", applyFunc: m.updateSearch},
	}
}

// reverseCompletedPayment reverses the payment of a completed Call. The record correctly stays completed, because that
// state means that the provider accepted the payment, not that the money arrived.
func (m *model) reverseCompletedPayment() bool {
	if m.scenario.Handler != Call || m.record.State != store.StateCompleted || !m.anyPaid() {
		return false
	}
	m.provider.reverseAll()
	m.completedButUnpaid = true
	return true
}

func (m *model) expireProviderKeys() bool {
	if m.scenario.Recovery != SameKey || m.provider.hasForgotten || len(m.provider.responses) == 0 {
		return false
	}
	m.provider.responses = nil
	m.provider.hasForgotten = true
	m.passTime(keyRetention + time.Hour)
	return true
}

func (m *model) updateSearch() bool {
	if !m.scenario.LateSearch {
		return false
	}
	m.provider.payments = slices.Clone(m.provider.payments)
	for i := range m.provider.payments {
		m.provider.payments[i].hidden = false
	}
	m.passTime(searchDelay)
	return true
}
