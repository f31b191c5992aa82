package psp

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

	"github.com/claimonce/claimonce/internal/retry"
)

// These errors mean that the request had no effect. Any other error from a [Client] leaves the outcome unknown.
var (
	ErrDown     = errors.New("the provider is down: nothing happened") // or was not reached
	ErrDeclined = errors.New("the payment was declined")
	ErrVoided   = errors.New("the key was voided: it is never paid")
	ErrNoVoid   = errors.New("this kind of provider cannot void keys")
)

var errLost = errors.New("no answer") // the connection is dropped

// Config holds the settings of a [Provider].
type Config struct {
	// Kind says how the provider treats a repeated key. It is required.
	Kind Kind
	// Journal lets the payments survive a kill. It is the path of a file. Default: they stay in memory.
	Journal string
	// Memory is how long a provider of the kind [Forgets] knows a key. Default: 24 hours.
	Memory time.Duration
	// Hold delays late requests and answers. Make it longer than a client waits. Default: [DefaultHold].
	Hold time.Duration
}

// DefaultHold is the default delay of late requests and responses.
const DefaultHold = 2 * time.Second

const defaultMemory = 24 * time.Hour

// Provider simulates a payment provider. It is safe for concurrent use.
// The zero value is a [Plain] provider without a journal or delays.
//
// It writes each decision to its journal before it answers. So no client holds a receipt that a restart forgets.
type Provider struct {
	cfg     Config
	journal journal

	mu       sync.Mutex
	paid     []Receipt
	paidKeys map[string]bool
	counts   map[string]int   // of payments, by reference
	answers  map[string]entry // to the first request of each key
	voided   map[string]bool
	requests map[string]int // of a reference
	held     int            // requests that are on their way
}

// New returns a provider with the default settings and no journal.
func New(kind Kind) *Provider {
	return &Provider{cfg: Config{Kind: kind, Memory: defaultMemory, Hold: DefaultHold}}
}

// Open returns a provider, restored from its journal.
func Open(cfg Config) (*Provider, error) {
	if _, err := ParseKind(string(cfg.Kind)); err != nil {
		return nil, err
	}
	if cfg.Memory == 0 {
		cfg.Memory = defaultMemory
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
		p.apply(e)
	}
	return p, nil
}

// Close ends the journal.
func (p *Provider) Close() error { return p.journal.close() }

// Payments lists all payments in their order.
func (p *Provider) Payments() []Receipt {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.paid)
}

// makeMaps runs before each write, so that the zero value is usable.
func (p *Provider) makeMaps() {
	if p.answers != nil {
		return
	}
	p.paidKeys = map[string]bool{}
	p.counts = map[string]int{}
	p.answers = map[string]entry{}
	p.voided = map[string]bool{}
	p.requests = map[string]int{}
}

func (p *Provider) apply(e entry) {
	p.makeMaps()
	switch e.Event {
	case eventPaid:
		p.paid = append(p.paid, e.receipt())
		p.paidKeys[e.Payment.Key] = true
		p.counts[e.Payment.Reference]++
	case eventVoided:
		p.voided[e.Payment.Key] = true
		return
	}
	if _, known := p.answers[e.Payment.Key]; !known {
		p.answers[e.Payment.Key] = e
	}
}

func (e entry) receipt() Receipt { return Receipt{ID: e.ID, PaidAt: e.At, Payment: e.Payment} }

// record writes an entry to the journal before applying it.
func (p *Provider) record(e entry) error {
	if err := p.journal.append(e); err != nil {
		return err
	}
	p.apply(e)
	return nil
}

// pay handles one request. ctx ends when the client disconnects.
func (p *Provider) pay(ctx context.Context, pay Payment) (Receipt, error) {
	n := p.arrived(pay.Reference)
	is := func(word string) bool { return strings.Contains(pay.Reference, word) }
	switch {
	case is("down") && n <= 2:
		return Receipt{}, ErrDown
	case is("lost") && n == 1:
		retry.Sleep(ctx, p.cfg.Hold)
		return Receipt{}, errLost
	case is("late") && n == 1:
		p.onItsWay(1)
		defer p.onItsWay(-1)
		retry.Sleep(context.WithoutCancel(ctx), p.cfg.Hold) // the request arrives even if its client has given up
	}
	e, known, err := p.decide(pay, is("declined") || is("poor") && n == 1)
	switch {
	case err != nil:
		return Receipt{}, err
	case e.Event == eventDeclined:
		return Receipt{}, ErrDeclined
	case is("timeout") && !known:
		retry.Sleep(ctx, p.cfg.Hold)
	}
	return e.receipt(), nil
}

// arrived counts the requests of a reference.
func (p *Provider) arrived(reference string) int {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.makeMaps()
	p.requests[reference]++
	return p.requests[reference]
}

func (p *Provider) onItsWay(n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held += n
}

// decide pays or declines, unless the key was voided, or is known.
func (p *Provider) decide(pay Payment, decline bool) (e entry, known bool, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.voided[pay.Key] {
		return entry{}, false, ErrVoided
	}
	if e, known := p.recognised(pay.Key); known {
		return e, true, nil
	}
	e = entry{Event: eventPaid, At: time.Now().UTC(), ID: fmt.Sprintf("pay_%06d", len(p.paid)+1), Payment: pay}
	if decline {
		e.Event = eventDeclined
		e.ID = ""
	}
	return e, false, p.record(e)
}

// recognised returns the first answer to a key, if the provider still knows it. So a declined key stays declined.
func (p *Provider) recognised(key string) (entry, bool) {
	e, known := p.answers[key]
	switch p.cfg.Kind {
	case Recognises, Voids:
		return e, known
	case Forgets:
		return e, known && time.Since(e.At) < p.cfg.Memory
	case Plain:
	}
	return entry{}, false
}

// find lists the payments under a key, or all payments if key is empty.
func (p *Provider) find(key string) []Receipt {
	p.mu.Lock()
	defer p.mu.Unlock()
	found := []Receipt{}
	for _, r := range p.paid {
		if key == "" || r.Key == key {
			found = append(found, r)
		}
	}
	return found
}

// void makes sure that a key is never paid from now on, and returns its earlier payments.
func (p *Provider) void(key string) ([]Receipt, error) {
	if p.cfg.Kind != Voids {
		return nil, ErrNoVoid
	}
	if err := p.Void(key); err != nil {
		return nil, err
	}
	return p.find(key), nil
}

// onTheirWay is how many requests are held back at this moment.
func (p *Provider) onTheirWay() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.held
}

// entry is one line of the journal.
type entry struct {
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

// journal records each decision before the provider responds. Without a file it keeps nothing.
type journal struct{ file *os.File }

// openJournal reads an earlier process's journal and opens it for appending. It drops a last line that a crash cut off,
// because that request was never answered.
func openJournal(path string) (j journal, entries []entry, err error) {
	if path == "" {
		return journal{}, nil, nil
	}
	//nolint:gosec // the file that whoever starts the provider names
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return journal{}, nil, fmt.Errorf("the provider's journal: %w", err)
	}
	r := bufio.NewReader(f)
	var end int64 // of the last whole line
	for {
		line, err := r.ReadBytes('\n')
		if err != nil { // the end, or a line that was cut off
			break
		}
		var e entry
		if err := json.Unmarshal(line, &e); err != nil {
			damaged := fmt.Errorf("the provider's journal %s, at byte %d: %w", path, end, err)
			return journal{}, nil, errors.Join(damaged, f.Close())
		}
		entries = append(entries, e)
		end += int64(len(line))
	}
	if err := f.Truncate(end); err != nil {
		return journal{}, nil, errors.Join(err, f.Close())
	}
	_, err = f.Seek(end, 0)
	return journal{f}, entries, err
}

func (j journal) append(e entry) error {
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

func (j journal) close() error {
	if j.file == nil {
		return nil
	}
	return j.file.Close()
}
