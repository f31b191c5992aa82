package fakebank

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/std/backoff"
)

// These errors mean that the request had no effect. Any other error from a [Client] leaves the outcome unknown.
var (
	ErrDown            = errors.New("the provider is down and did not process the request") // includes dial errors
	ErrDeclined        = errors.New("the payment was declined")
	ErrVoided          = errors.New("the key was voided and can no longer be used")
	ErrVoidUnsupported = errors.New("this kind of provider cannot void keys")
)

var errResponseLost = errors.New("no response") // makes the server drop the connection

// Config holds the settings of a [Provider].
type Config struct {
	// KeyBehavior determines how the provider handles a repeated idempotency key. It is required.
	KeyBehavior KeyBehavior
	// Journal is the path of a file that persists payments across crashes. Default: payments are kept only in memory.
	Journal string
	// KeyTTL is how long a [ForgetsKeys] provider remembers a key. Default: 24 hours.
	KeyTTL time.Duration
	// Hold is how long injected faults delay a request or response. Make it longer than the client's timeout. Default:
	// [DefaultHold].
	Hold time.Duration
}

// DefaultHold is the default value of Config.Hold.
const DefaultHold = 2 * time.Second

const defaultKeyTTL = 24 * time.Hour

// Provider simulates a payment provider. It is safe for concurrent use.
// The zero value is an [IgnoresKeys] provider without a journal or delays.
//
// It writes each decision to its journal before responding, so a restart never loses a payment for which a client has a
// receipt.
type Provider struct {
	cfg     Config
	journal paymentJournal

	mu              sync.Mutex
	receipts        []Receipt
	paidKeys        map[string]bool
	counts          map[string]int          // number of payments per reference
	responses       map[string]journalEntry // the first response for each key
	voidedKeys      map[string]bool
	requests        map[string]int // number of requests per reference
	delayedRequests int            // number of requests currently being delayed
}

// New returns a provider with the default settings and no journal.
func New(kind KeyBehavior) *Provider {
	return &Provider{cfg: Config{KeyBehavior: kind, KeyTTL: defaultKeyTTL, Hold: DefaultHold}}
}

// Open returns a provider whose state is restored from its journal.
func Open(cfg Config) (*Provider, error) {
	if _, err := ParseKeyBehavior(string(cfg.KeyBehavior)); err != nil {
		return nil, err
	}
	if cfg.KeyTTL == 0 {
		cfg.KeyTTL = defaultKeyTTL
	}
	if cfg.Hold == 0 {
		cfg.Hold = DefaultHold
	}
	j, entries, err := openJournal(cfg.Journal)
	if err != nil {
		return nil, err
	}
	p := &Provider{cfg: cfg, journal: j}
	for _, e := range entries {
		p.applyJournalEntry(e)
	}
	return p, nil
}

// Close closes the journal file.
func (p *Provider) Close() error { return p.journal.close() }

// Payments returns all payments, oldest first.
func (p *Provider) Payments() []Receipt {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.receipts)
}

// initMaps allocates the maps on first use, so that the zero Provider is usable. It is called before each write.
func (p *Provider) initMaps() {
	if p.responses != nil {
		return
	}
	p.paidKeys = map[string]bool{}
	p.counts = map[string]int{}
	p.responses = map[string]journalEntry{}
	p.voidedKeys = map[string]bool{}
	p.requests = map[string]int{}
}

func (p *Provider) applyJournalEntry(e journalEntry) {
	p.initMaps()
	switch e.Event {
	case eventPaid:
		p.receipts = append(p.receipts, e.receipt())
		p.paidKeys[e.Payment.Key] = true
		p.counts[e.Payment.Reference]++
	case eventVoided:
		p.voidedKeys[e.Payment.Key] = true
		return
	}
	if _, known := p.responses[e.Payment.Key]; !known {
		p.responses[e.Payment.Key] = e
	}
}

func (e journalEntry) receipt() Receipt { return Receipt{ID: e.ID, PaidAt: e.At, Payment: e.Payment} }

// journalAndApply writes an entry to the journal before applying it.
func (p *Provider) journalAndApply(e journalEntry) error {
	if err := p.journal.append(e); err != nil {
		return err
	}
	p.applyJournalEntry(e)
	return nil
}

// handlePaymentRequest handles one payment request, injecting any fault selected by a keyword in the reference, such as
// "lost" (see [Payment]). ctx is canceled when the client disconnects.
func (p *Provider) handlePaymentRequest(ctx context.Context, pay Payment) (Receipt, error) {
	n := p.countRequest(pay.Reference)
	is := func(word string) bool { return strings.Contains(pay.Reference, word) }
	switch {
	case is("down") && n <= 2:
		return Receipt{}, ErrDown
	case is("lost") && n == 1:
		backoff.Sleep(ctx, p.cfg.Hold)
		return Receipt{}, errResponseLost
	case is("late") && n == 1:
		p.addDelayedRequests(1)
		defer p.addDelayedRequests(-1)
		backoff.Sleep(context.WithoutCancel(ctx), p.cfg.Hold) // the request arrives even if its client has given up
	}
	e, known, err := p.payOrDecline(pay, is("declined") || is("poor") && n == 1)
	switch {
	case err != nil:
		return Receipt{}, err
	case e.Event == eventDeclined:
		return Receipt{}, ErrDeclined
	case is("timeout") && !known:
		backoff.Sleep(ctx, p.cfg.Hold)
	}
	return e.receipt(), nil
}

// countRequest increments and returns the number of requests received for a reference.
func (p *Provider) countRequest(reference string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.initMaps()
	p.requests[reference]++
	return p.requests[reference]
}

func (p *Provider) addDelayedRequests(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.delayedRequests += n
}

// payOrDecline makes or declines a payment. If the key was voided, it returns ErrVoided instead, and if the provider
// recognizes the key, it returns the earlier response.
func (p *Provider) payOrDecline(pay Payment, decline bool) (e journalEntry, known bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.voidedKeys[pay.Key] {
		return journalEntry{}, false, ErrVoided
	}
	if e, known := p.cachedResponse(pay.Key); known {
		return e, true, nil
	}
	e = journalEntry{
		Event: eventPaid, At: time.Now().UTC(), ID: fmt.Sprintf("pay_%06d", len(p.receipts)+1), Payment: pay,
	}
	if decline {
		e.Event = eventDeclined
		e.ID = ""
	}
	return e, false, p.journalAndApply(e)
}

// cachedResponse returns the first response for a key, if the provider still remembers it. Declines are cached too, so
// a retry with the same key is declined again.
func (p *Provider) cachedResponse(key string) (journalEntry, bool) {
	e, known := p.responses[key]
	switch p.cfg.KeyBehavior {
	case HonorsKeys, VoidsKeys:
		return e, known
	case ForgetsKeys:
		return e, known && time.Since(e.At) < p.cfg.KeyTTL
	case IgnoresKeys:
	}
	return journalEntry{}, false
}

// paymentsByKey returns the payments made with the given key, or all payments if key is empty.
func (p *Provider) paymentsByKey(key string) []Receipt {
	p.mu.Lock()
	defer p.mu.Unlock()
	found := []Receipt{}
	for _, r := range p.receipts {
		if key == "" || r.Key == key {
			found = append(found, r)
		}
	}
	return found
}

// voidKey blocks all future payments with the given key and returns any that were already made.
func (p *Provider) voidKey(key string) ([]Receipt, error) {
	if p.cfg.KeyBehavior != VoidsKeys {
		return nil, ErrVoidUnsupported
	}
	if err := p.Void(key); err != nil {
		return nil, err
	}
	return p.paymentsByKey(key), nil
}

func (p *Provider) delayedRequestCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.delayedRequests
}

// journalEntry is one line of the journal.
type journalEntry struct {
	Event   string    `json:"event"` // paid, declined or voided
	At      time.Time `json:"at"`
	ID      string    `json:"id,omitempty"`
	Payment Payment   `json:"payment"` // for a voided event, only Key is set
}

const (
	eventPaid     = "paid"
	eventDeclined = "declined"
	eventVoided   = "voided"
)

// paymentJournal records each decision before the provider responds. If file is nil, entries are discarded.
type paymentJournal struct{ file *os.File }

// openJournal reads any existing journal and opens it for appending. If a crash left the last line incomplete, it
// discards that line, which is safe because the request never got a response.
func openJournal(path string) (j paymentJournal, entries []journalEntry, err error) {
	if path == "" {
		return paymentJournal{}, nil, nil
	}
	//nolint:gosec // The path is supplied by the user who starts the provider.
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return paymentJournal{}, nil, fmt.Errorf("opening the provider's journal: %w", err)
	}
	r := bufio.NewReader(f)
	var end int64 // offset just past the last complete line
	for {
		line, err := r.ReadBytes('\n')
		if err != nil { // EOF, possibly after an incomplete line
			break
		}
		var e journalEntry
		if err := json.Unmarshal(line, &e); err != nil {
			corrupt := fmt.Errorf("parsing the provider's journal %s at byte %d: %w", path, end, err)
			return paymentJournal{}, nil, errors.Join(corrupt, f.Close())
		}
		entries = append(entries, e)
		end += int64(len(line))
	}
	if err := f.Truncate(end); err != nil {
		return paymentJournal{}, nil, errors.Join(err, f.Close())
	}
	_, err = f.Seek(end, 0)
	return paymentJournal{f}, entries, err
}

func (j paymentJournal) append(e journalEntry) error {
	if j.file == nil {
		return nil
	}
	line, err := json.Marshal(e)
	if err != nil {
		return err
	}
	// Skip Sync: the write survives a process crash without it, and on a busy disk it could make clients time out.
	_, err = j.file.Write(append(line, '\n'))
	return err
}

func (j paymentJournal) close() error {
	if j.file == nil {
		return nil
	}
	return j.file.Close()
}
