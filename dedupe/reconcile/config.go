package reconcile

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// NeverScan as [Config].ScanEvery switches the slow look through all records off, for processes beside one that does it.
const NeverScan time.Duration = -1

// Config are the settings of a [Runner]. ProviderTimeout and AskAfter are required; the zero value of every other field means its default.
type Config struct {
	// ProviderTimeout is how long a request of a handler to the provider can take until it has an effect or never will: the client's
	// time-out plus what the provider may do after that. Required.
	ProviderTimeout time.Duration
	// AskAfter is how long the runner waits from the end of a lost owner's lease, or its last write if that was later, before it asks. It must
	// exceed the ledger's SkewMargin plus ProviderTimeout, and is best longer than any pause of a process that is to be survived. Required.
	AskAfter time.Duration

	// Every is how often the list of what needs attention is read. Default 1 min.
	Every time.Duration
	// AskTimeout is after how long the context of a question ends, and that of a sending. Default 30 s.
	AskTimeout time.Duration
	// Drain is how long questions that are under way may go on when the context of Run ends; it should fit into the time that the process
	// is given to stop, with some seconds to write the answers. A question that is cut off counts. Default 20 s.
	Drain time.Duration
	// Backoff is the pause before a record of which nobody knows is asked about again, doubled each time up to BackoffMax. It is never shorter
	// than what a question can take, so that no other runner asks meanwhile: AskTimeout and 15 s and twice the ledger's SkewMargin, together
	// 55 s by default. Messages that cannot be sent are tried again after the same pauses, without that floor. Default 30 s and 1 h.
	Backoff, BackoffMax time.Duration
	// GiveUp is after how many questions a record is left to people: it stays unknown and on the operators' list. Each take counts, since it
	// must be written before the question: so do a question that a stop or a crash cut off, and a take after which the store would not say whether
	// the handler had returned, though nobody was asked. Whoever meets the record afterwards tells [KindGivenUp], so
	// that none is lost without a word. Default 30, a day and a bit.
	GiveUp int
	// Workers is how many records are worked on at a time. Default 4.
	Workers int

	// ScanEvery is how often all records are looked through for what no list holds, or [NeverScan]. Every runner does it, so that a fleet
	// reads the table that often times its size. A table that is too large for it takes as long as ScanRate says, 2.8 h for a million
	// records by default, and [KindScanLate] tells: raise ScanRate, or ScanEvery, or let a few processes look with a higher rate and the others
	// never. Default 1 h.
	ScanEvery time.Duration
	// ScanRate is how many items a second that reads, at most, where the store says how many it read; results that are kept apart are items too.
	// It does not know their size. A DynamoDB table takes half a read unit for each 4 KiB, at least half a unit a call: at 100
	// a second that is 13 units a second for records of 1 KiB, 1,250 for items of 100 KiB, and 5,000 if all were as large as
	// an item can be. Default 100.
	ScanRate int
	// Segments is into how many parts the table is divided for it. A runner begins at a random one, and always at the beginning
	// of it: a process must live for long enough to read one or two, else the ends of segments are never read. A pass that keeps to ScanEvery
	// reads one in its share, 14 s by default. Each costs a call at least, whatever is in it. Default 256.
	Segments int

	// Logger gets incidents; keys are logged as hashes, and of the errors of Ask and of a Sender only the type, since they may quote a
	// payload. Default: none.
	Logger *slog.Logger
	// Observe is told of everything that became of a record. It is called from many goroutines and must not block.
	Observe func(ctx context.Context, e Event)
}

func (c Config) withDefaults() Config {
	for _, d := range []struct {
		field *time.Duration
		value time.Duration
	}{
		{&c.Every, time.Minute},
		{&c.AskTimeout, 30 * time.Second},
		{&c.Drain, 20 * time.Second},
		{&c.Backoff, 30 * time.Second},
		{&c.BackoffMax, max(time.Hour, c.Backoff)},
		{&c.ScanEvery, time.Hour},
	} {
		if *d.field == 0 {
			*d.field = d.value
		}
	}
	for _, n := range []struct {
		field *int
		value int
	}{{&c.GiveUp, 30}, {&c.Workers, 4}, {&c.ScanRate, 100}, {&c.Segments, 256}} {
		if *n.field == 0 {
			*n.field = n.value
		}
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// longest keeps sums from overflowing: a ProviderTimeout that means "for ever" would else be shorter than any AskAfter.
const longest = 100 * 366 * 24 * time.Hour

// validate reports every problem at once, relations too.
func (c Config) validate(rules dedupe.Rules) error {
	var errs []error
	bad := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	bad(c.ProviderTimeout <= 0, "ProviderTimeout is %v; say how long a request to the provider can take until it has an effect or never will", c.ProviderTimeout)
	bad(c.AskAfter <= rules.SkewMargin+c.ProviderTimeout,
		"AskAfter is %v; it must exceed SkewMargin (%v) plus ProviderTimeout (%v), else a request may still be on its way when its outcome is asked for",
		c.AskAfter, rules.SkewMargin, c.ProviderTimeout)
	for _, d := range []struct {
		name  string
		value time.Duration
	}{
		{"Every", c.Every}, {"AskTimeout", c.AskTimeout}, {"Drain", c.Drain}, {"Backoff", c.Backoff}, {"BackoffMax", c.BackoffMax},
	} {
		bad(d.value <= 0, "%s is %v; it must be positive (0 means the default)", d.name, d.value)
	}
	most := max(c.ProviderTimeout, c.AskAfter, c.Every, c.AskTimeout, c.Drain, c.Backoff, c.BackoffMax, c.ScanEvery)
	bad(most > longest, "a setting is %v; none may be longer than a hundred years, since such times are added up", most)
	bad(c.BackoffMax < c.Backoff, "BackoffMax is %v; it must be at least Backoff, which is %v", c.BackoffMax, c.Backoff)
	bad(c.ScanEvery <= 0 && c.ScanEvery != NeverScan, "ScanEvery is %v; it must be positive, 0 for the default, or NeverScan", c.ScanEvery)
	for _, n := range []struct {
		name  string
		value int
	}{{"GiveUp", c.GiveUp}, {"Workers", c.Workers}, {"ScanRate", c.ScanRate}, {"Segments", c.Segments}} {
		bad(n.value <= 0, "%s is %d; it must be positive (0 means the default)", n.name, n.value)
	}
	return errors.Join(errs...)
}

// pause is how long a record that was asked about that often is left alone, if a question can be over by then.
func (c Config) pause(asks int) time.Duration {
	d := c.Backoff
	for range asks {
		if d >= c.BackoffMax/2 {
			return c.BackoffMax
		}
		d *= 2
	}
	return min(d, c.BackoffMax)
}
