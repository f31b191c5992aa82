package reconcile

import (
	"cmp"
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/setting"
)

// NeverScan as [Config].ScanEvery turns the scan off, for example in a test.
// Nobody then finds a record whose message is gone.
const NeverScan time.Duration = -1

// Config holds the settings of a [Runner]. A zero value means the default.
// The waits between questions follow from the ledger's Lease: see [dedupe.Config].
type Config struct {
	// AskTimeout ends a question whose finder hangs, and also the sending of outgoing messages. Raise it if your
	// provider's search is slow: a question that runs out of time has no answer, but counts. Default 30 s.
	//
	// So that questions about a record never overlap, they are at least AskTimeout + 15 s + 2 × SkewMargin apart.
	AskTimeout time.Duration
	// GiveUp is the number of questions after which a record is left to people. Lower it to bring in a person sooner.
	// Raise it if your provider's search can be down for longer. Default 30, which takes about a day.
	//
	// The record then stays unknown and on the attention list, and the runner reports [KindGivenUp].
	// Every question counts, even if a stop, a crash or a store error cuts the question off.
	GiveUp int

	// ScanEvery is how often all records are scanned. Only the scan finds an operation whose worker and message are
	// both gone. Lower it to find those sooner, or raise it to pay for fewer reads. Default 1 h.
	//
	// [NeverScan] turns the scan off. If a scan cannot keep up, the runner reports [KindScanLate].
	ScanEvery time.Duration
	// ScanRate keeps the scan from using up the table's capacity: it is the most records that the scan reads per
	// second. Raise it if the scan is late. Default 100, at which a million records take 2.8 h.
	//
	// DynamoDB bills half a read unit per 4 KiB. So 100 records a second cost 13 units a second at 1 KiB each, 1,250 at
	// 100 KiB, and 5,000 at the largest size.
	ScanRate int

	// Observe gets every [Event]. Set it to keep your own metrics, or to tell a person of [KindGivenUp] and
	// [KindListed]. Default: none, and events only go to the ledger's logger.
	// It is called from many goroutines and must not block.
	Observe func(ctx context.Context, e Event)
}

func (c Config) withDefaults() Config {
	const defaultAskTimeout, defaultScanEvery, defaultScanRate = 30 * time.Second, time.Hour, 100
	c.AskTimeout = cmp.Or(c.AskTimeout, defaultAskTimeout)
	c.GiveUp = cmp.Or(c.GiveUp, engine.DefaultGiveUp)
	c.ScanEvery = cmp.Or(c.ScanEvery, defaultScanEvery)
	c.ScanRate = cmp.Or(c.ScanRate, defaultScanRate)
	return c
}

// These catch a day in milliseconds, and still let a test or a demo run quickly.
const (
	shortestScanEvery  = 100 * time.Millisecond
	shortestMaxLatency = 100 * time.Millisecond
)

// problems reports every wrong setting at once.
func (c Config) problems() (p setting.Problems) {
	p.Duration("AskTimeout", c.AskTimeout)
	if c.ScanEvery != NeverScan {
		p.DurationFrom("ScanEvery", c.ScanEvery, shortestScanEvery)
	}
	p.If(c.GiveUp < 0, "GiveUp is %d; it must be positive (0 means the default)", c.GiveUp)
	p.If(c.ScanRate < 0, "ScanRate is %d; it must be positive (0 means the default)", c.ScanRate)
	return p
}

// segments returns how many parts the scan divides the table into. Each costs at least one call. Small ones spread the
// reads evenly over ScanEvery. Only frequent scans get fewer.
func (c Config) segments() int {
	const most, shortestShare = 256, 2 * time.Second
	return int(min(max(c.ScanEvery/shortestShare, 1), most))
}
