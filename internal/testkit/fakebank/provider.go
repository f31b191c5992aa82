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

	"github.com/claimonce/claimonce/internal/stdext/backoff"
)

// These errors mean that the request had no effect. Any other error from a [Client] leaves the outcome unknown.
var (
	ErrDown            = errors.New("the provider is down: nothing happened") // or was not reached
	ErrDeclined        = errors.New("the payment was declined")
	ErrVoided          = errors.New("the key was voided: it is never paid")
	ErrVoidUnsupported = errors.New("this kind of provider cannot void keys")
)

var errResponseLost = errors.New("no response") // the connection is dropped

// Config holds the settings of a [Provider].
type Config struct {
	// KeyBehavior says how the provider treats a repeated key. It is required.
	KeyBehavior KeyBehavior
	// Journal lets the payments survive a kill. It is the path of a file. Default: they stay in memory.
	Journal string
	// KeyTTL is how long a provider of the kind [ForgetsKeys] knows a key. Default: 24 hours.
	KeyTTL time.Duration
	// Hold delays late requests and responses. Make it longer than a client waits. Default: [DefaultHold].
	Hold time.Duration
}

// DefaultHold is the default delay of late requests and responses.
const DefaultHold = 2 * time.Second

const defaultKeyTTL = 24 * time.Hour

// Provider simulates a payment provider. It is safe for concurrent use.
// The zero value is an [IgnoresKeys] provider without a journal or delays.
//
// It writes each decision to its journal before it responds. So no client holds a receipt that a restart forgets.
type Provider struct {
	cfg     Config
	journal paymentJournal

	mu              sync.Mutex
	receipts        []Receipt
	paidKeys        map[string]bool
	counts          map[string]int          // of payments, by reference
	responses       map[string]journalEntry // to the first request of each key
	voidedKeys      map[string]bool
	requests        map[string]int // of a reference
	delayedRequests int            // requests that are being delayed
}

// New returns a provider with the default settings and no journal.
func New(kind KeyBehavior) *Provider {
	return &Provider{cfg: Config{KeyBehavior: kind, KeyTTL: defaultKeyTTL, Hold: DefaultHold}}
}

// Open returns a provider, restored from its journal.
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

// Close ends the journal.
func (p *Provider) Close() error { return p.journal.close() }

// Payments lists all payments in their order.
func (p *Provider) Payments() []Receipt {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.receipts)
}

// initMaps runs before each write, so that the zero value is usable.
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

// handlePaymentRequest handles one request. ctx ends when the client disconnects. A test chooses a fault by a word in
// the payment's reference, such as "lost": see [Payment].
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

// countRequest counts the requests of a reference.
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

// payOrDecline pays or declines, unless the key was voided, or is known.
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

// cachedResponse returns the first response to a key, if the provider still knows it. So a declined key stays declined.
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

// paymentsByKey lists the payments under a key, or all payments if key is empty.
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

// voidKey makes sure that a key is never paid from now on, and returns its earlier payments.
func (p *Provider) voidKey(key string) ([]Receipt, error) {
	if p.cfg.KeyBehavior != VoidsKeys {
		return nil, ErrVoidUnsupported
	}
	if err := p.Void(key); err != nil {
		return nil, err
	}
	return p.paymentsByKey(key), nil
}

// delayedRequestCount is how many requests are delayed at this moment.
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
	Payment Payment   `json:"payment"` // of a voided key only the key
}

const (
	eventPaid     = "paid"
	eventDeclined = "declined"
	eventVoided   = "voided"
)

// paymentJournal records each decision before the provider responds. Without a file it keeps nothing.
type paymentJournal struct{ file *os.File }

// openJournal reads an earlier process's journal and opens it for appending. It drops a last line that a crash cut off,
// because that request never got a response.
func openJournal(path string) (j paymentJournal, entries []journalEntry, err error) {
	if path == "" {
		return paymentJournal{}, nil, nil
	}
	//nolint:gosec // the file that whoever starts the provider names
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return paymentJournal{}, nil, fmt.Errorf("the provider's journal: %w", err)
	}
	r := bufio.NewReader(f)
	var end int64 // of the last whole line
	for {
		line, err := r.ReadBytes('\n')
		if err != nil { // the end, or a line that was cut off
			break
		}
		var e journalEntry
		if err := json.Unmarshal(line, &e); err != nil {
			corrupt := fmt.Errorf("the provider's journal %s, at byte %d: %w", path, end, err)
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
	// No Sync is needed to survive a process crash, and on a busy disk it would outlast the clients' timeout.
	_, err = j.file.Write(append(line, '\n'))
	return err
}

func (j paymentJournal) close() error {
	if j.file == nil {
		return nil
	}
	return j.file.Close()
}
