package fakebank

import "time"

// Pay pays at once, without HTTP and without the faults of a [Payment]. The reference says what is paid for.
// It returns the payment's id, or [ErrVoided].
func (p *Provider) Pay(key, reference string) (id string, _ error) {
	e, _, err := p.payOrDecline(Payment{Key: key, Reference: reference}, false)
	if e.Event == eventDeclined { // An earlier request over HTTP had this key.
		return "", ErrDeclined
	}
	return e.ID, err
}

// Void makes sure that a key is never paid from now on. Unlike [Client.Void], it works with any [KeyBehavior].
// It fails only if the journal cannot be written.
func (p *Provider) Void(key string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.journalAndApply(journalEntry{Event: eventVoided, At: time.Now().UTC(), Payment: Payment{Key: key}})
}

// HasPaid reports whether a payment has this key.
func (p *Provider) HasPaid(key string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.paidKeys[key]
}

// DistinctKeyCount counts the different keys of all payments.
func (p *Provider) DistinctKeyCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.paidKeys)
}

// PaymentCount counts the payments for a reference.
func (p *Provider) PaymentCount(reference string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.counts[reference]
}

// PaidReferences lists the reference of each payment, in the order of the payments.
func (p *Provider) PaidReferences() (references []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, r := range p.receipts {
		references = append(references, r.Reference)
	}
	return references
}
