// Package bank simulates an unreliable payment provider. The prefix of the charge ID determines how a request fails.
package bank

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"time"
)

// The bank pays nothing when it returns one of these errors.
var (
	ErrDisputed    = errors.New("the charge was disputed")
	ErrUnreachable = errors.New("connection refused")
	ErrVoided      = errors.New("the key was voided")
)

var errTimeout = errors.New("timed out waiting for a response")

// Timeout is the longest time that a request can take.
const Timeout = 300 * time.Millisecond

// LostResponsePrefix marks a charge that the bank refunds without responding.
const LostResponsePrefix = "ch_late_"

// A RefundRequest asks for one refund.
type RefundRequest struct {
	Key       string // for [Bank.Void]
	Reference string // for [Bank.CountRefundsAndDuplicates]
	Charge    string
	Amount    json.Number
	Currency  string
}

// journalEntry is one line of the provider's journal. It records a refund that was paid.
type journalEntry struct {
	ID        string      `json:"id"`
	Key       string      `json:"key"`       // the downstream key that came with the request
	Operation string      `json:"operation"` // the request's reference
	Amount    json.Number `json:"amount"`
	Currency  string      `json:"currency"`
}

// A Bank keeps its own journal of refunds. It pays twice if it is asked twice, so the journal shows what really
// happened. It is safe for concurrent use.
type Bank struct {
	// OnLostResponse, if set, is called when the bank has paid a refund whose caller will see only a timeout.
	OnLostResponse func(reference, id string)

	mu       sync.Mutex
	paid     []journalEntry
	byKey    map[string]journalEntry
	voided   map[string]bool
	attempts map[string]int // number of refund attempts, by charge ID
	file     *os.File       // nil if the journal is kept only in memory
}

// Open returns a Bank that loads and appends to the journal file at path. If path is empty, the journal is kept only in
// memory.
func Open(path string) (*Bank, error) {
	b := &Bank{byKey: map[string]journalEntry{}, voided: map[string]bool{}, attempts: map[string]int{}}
	if path == "" {
		return b, nil
	}
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, fmt.Errorf("opening the provider's journal: %w", err)
	}
	b.file = f
	lines := bufio.NewScanner(f)
	for n := 1; lines.Scan(); n++ {
		var entry journalEntry
		if err := json.Unmarshal(lines.Bytes(), &entry); err != nil {
			return nil, errors.Join(fmt.Errorf("journal %s, line %d: %w", path, n, err), f.Close())
		}
		b.paid = append(b.paid, entry)
		b.byKey[entry.Key] = entry
	}
	return b, lines.Err()
}

// Close closes the journal's file.
func (b *Bank) Close() error {
	if b.file == nil {
		return nil
	}
	return b.file.Close()
}

// simulateConnect counts an attempt and returns ErrUnreachable if the charge's prefix calls for a connection failure.
func (b *Bank) simulateConnect(charge string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.attempts[charge]++
	switch {
	case strings.HasPrefix(charge, "ch_flaky_") && b.attempts[charge] <= 2:
		return ErrUnreachable
	case strings.HasPrefix(charge, "ch_broken_"):
		return ErrUnreachable
	}
	return nil
}

// attemptCount returns the number of refund attempts for charge.
func (b *Bank) attemptCount(charge string) int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.attempts[charge]
}

// Refund pays a refund. After a timeout, the caller cannot tell whether the bank has paid.
func (b *Bank) Refund(ctx context.Context, r RefundRequest) (id string, err error) {
	if err := b.simulateConnect(r.Charge); err != nil {
		return "", err
	}
	switch {
	case strings.HasPrefix(r.Charge, "ch_disputed_"):
		return "", ErrDisputed
	case strings.HasPrefix(r.Charge, "ch_lost_") && b.attemptCount(r.Charge) == 1:
		return "", errTimeout // The request never arrived.
	case strings.HasPrefix(r.Charge, "ch_slow_"):
		select {
		case <-time.After(Timeout):
		case <-ctx.Done():
			return "", context.Cause(ctx)
		}
	}
	id, err = b.pay(r)
	if err == nil && strings.HasPrefix(r.Charge, LostResponsePrefix) {
		if b.OnLostResponse != nil {
			b.OnLostResponse(r.Reference, id)
		}
		return "", errTimeout
	}
	return id, err
}

func (b *Bank) pay(r RefundRequest) (string, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.voided[r.Key] {
		return "", ErrVoided
	}
	entry := journalEntry{
		ID: fmt.Sprintf("re_%06d", len(b.paid)+1), Key: r.Key, Operation: r.Reference,
		Amount: r.Amount, Currency: r.Currency,
	}
	if b.file != nil {
		line, err := json.Marshal(entry)
		if err != nil {
			return "", err
		}
		if _, err := b.file.Write(append(line, '\n')); err != nil {
			return "", err
		}
	}
	b.paid = append(b.paid, entry)
	b.byKey[r.Key] = entry
	return entry.ID, nil
}

// Void makes the bank reject a key from now on. It returns the refund that was already paid for the key, if any.
func (b *Bank) Void(key string) (id string, paid bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.voided[key] = true
	entry, paid := b.byKey[key]
	return entry.ID, paid
}

// CountRefundsAndDuplicates returns the number of refunds paid for the given references, and how many of those were
// duplicates.
func (b *Bank) CountRefundsAndDuplicates(references map[string]bool) (refunds, duplicates int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	counts := map[string]int{}
	for _, entry := range b.paid {
		if references[entry.Operation] {
			refunds++
			counts[entry.Operation]++
		}
	}
	for _, n := range counts {
		duplicates += n - 1
	}
	return refunds, duplicates
}
