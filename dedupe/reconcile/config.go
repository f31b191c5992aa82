package reconcile

import (
	"context"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/internal/setting"
)

// NeverScan as [Config].ScanEvery turns the scan off. Use it if another process scans.
const NeverScan time.Duration = -1

// Config holds the settings of a [Runner]. A zero value means the default.
type Config struct {
	// Every is how often the attention list is read. Default 1 min.
	Every time.Duration
	// AskTimeout is the timeout for a question, and for sending outgoing messages. Default 30 s.
	AskTimeout time.Duration
	// Drain is how long open questions may go on after Run's context ends. Leave the process a few more seconds to
	// write the answers. Default 20 s. In a consumer it is at most the consumer's Drain.
	Drain time.Duration
	// Backoff is the pause before the next question or the next try to send. It doubles up to BackoffMax. So that
	// questions never overlap, they are at least AskTimeout + 15 s + 2 × SkewMargin apart, which is normally 55 s. The
	// defaults are 30 s for Backoff and 1 h for BackoffMax.
	Backoff, BackoffMax time.Duration
	// GiveUp is the number of questions after which a record is left to people. It stays unknown and on the attention
	// list, and the runner reports [KindGivenUp]. Every question counts, even if a stop, a crash or a store error cuts
	// the question off. Default 30, which takes about a day.
	GiveUp int
	// Workers is how many records are worked on at a time. Default 4.
	Workers int

	// ScanEvery is how often each runner scans all records, or [NeverScan]. At the default ScanRate, a million records
	// take 2.8 h. If a scan cannot keep up, the runner reports [KindScanLate]. Then raise ScanRate or ScanEvery, or let
	// only a few processes scan, at a higher rate. Default 1 h.
	ScanEvery time.Duration
	// ScanRate is the most records that the scan reads per second. DynamoDB bills half a read unit per 4 KiB. So 100
	// records a second cost 13 units a second at 1 KiB each, 1,250 at 100 KiB, and 5,000 at the largest size.
	// Default 100.
	ScanRate int
	// Segments is the number of parts that the scan divides the table into. Each costs at least one call. A runner
	// starts at the beginning of a random segment, so a process must live long enough to finish one or two. By default
	// it reads one every 14 s. Default 256.
	Segments int

	// Logger gets incidents, with keys as hashes. Errors from a finder and from a Sender may quote a payload, so only
	// their type is logged. Default: none.
	Logger *slog.Logger
	// Observe gets every [Event]. It is called from many goroutines and must not block.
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

// longest keeps sums of durations from overflowing.
const longest = 100 * 366 * 24 * time.Hour

// problems reports every wrong setting at once.
func (c Config) problems() (p setting.Problems) {
	for _, d := range []struct {
		name  string
		value time.Duration
	}{
		{"Every", c.Every},
		{"AskTimeout", c.AskTimeout},
		{"Drain", c.Drain},
		{"Backoff", c.Backoff},
		{"BackoffMax", c.BackoffMax},
	} {
		p.If(d.value <= 0, "%s is %v; it must be positive (0 means the default)", d.name, d.value)
	}
	most := max(c.Every, c.AskTimeout, c.Drain, c.Backoff, c.BackoffMax, c.ScanEvery)
	p.If(most > longest, "a setting is %v; none may be longer than a hundred years, since such times are added up",
		most)
	p.If(c.BackoffMax < c.Backoff, "BackoffMax is %v; it must be at least Backoff, which is %v", c.BackoffMax,
		c.Backoff)
	p.If(c.ScanEvery <= 0 && c.ScanEvery != NeverScan,
		"ScanEvery is %v; it must be positive, 0 for the default, or NeverScan", c.ScanEvery)
	for _, n := range []struct {
		name  string
		value int
	}{{"GiveUp", c.GiveUp}, {"Workers", c.Workers}, {"ScanRate", c.ScanRate}, {"Segments", c.Segments}} {
		p.If(n.value <= 0, "%s is %d; it must be positive (0 means the default)", n.name, n.value)
	}
	return p
}

// pause returns the back-off after the given number of tries.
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
