package fakebank

import "time"

// Pay makes a payment immediately, bypassing HTTP and the fault injection described in [Payment]. The reference
// identifies what is being paid for. Pay returns the payment ID, or [ErrVoided] if the key was voided.
func (p *Provider) Pay(key, reference string) (id string, _ error) {
	e, _, err := p.payOrDecline(Payment{Key: key, Reference: reference}, false)
	if e.Event == eventDeclined { // An earlier HTTP request with this key was declined.
		return "", ErrDeclined
	}
	return e.ID, err
}

// Void blocks all future payments with the given key. Unlike [Client.Void], it works with any [KeyBehavior]. It fails
// only if the journal cannot be written.
func (p *Provider) Void(key string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.journalAndApply(journalEntry{Event: eventVoided, At: time.Now().UTC(), Payment: Payment{Key: key}})
}

// HasPaid reports whether a payment was made with the given key.
func (p *Provider) HasPaid(key string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.paidKeys[key]
}

// DistinctKeyCount returns the number of distinct idempotency keys across all payments.
func (p *Provider) DistinctKeyCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.paidKeys)
}

// PaymentCount returns the number of payments made with the given reference.
func (p *Provider) PaymentCount(reference string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.counts[reference]
}

// PaidReferences returns the reference of every payment, oldest first.
func (p *Provider) PaidReferences() (references []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.receipts {
		references = append(references, r.Reference)
	}
	return references
}
