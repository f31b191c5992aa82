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
	// AskTimeout is the timeout for a question, and for sending outgoing messages. Default 30 s.
	// So that questions about a record never overlap, they are at least AskTimeout + 15 s + 2 × SkewMargin apart.
	AskTimeout time.Duration
	// GiveUp is the number of questions after which a record is left to people. It stays unknown and on the attention
	// list, and the runner reports [KindGivenUp]. Every question counts, even if a stop, a crash or a store error cuts
	// the question off. Default 30, which takes about a day.
	GiveUp int

	// ScanEvery is how often all records are scanned, or [NeverScan]. At the default ScanRate, a million records take
	// 2.8 h. If a scan cannot keep up, the runner reports [KindScanLate]. Then raise ScanRate or ScanEvery.
	// Default 1 h.
	ScanEvery time.Duration
	// ScanRate is the most records that the scan reads per second. DynamoDB bills half a read unit per 4 KiB. So 100
	// records a second cost 13 units a second at 1 KiB each, 1,250 at 100 KiB, and 5,000 at the largest size.
	// Default 100.
	ScanRate int

	// Observe gets every [Event]. It is called from many goroutines and must not block.
	Observe func(ctx context.Context, e Event)
}

func (c Config) withDefaults() Config {
	c.AskTimeout = cmp.Or(c.AskTimeout, 30*time.Second)
	c.GiveUp = cmp.Or(c.GiveUp, engine.DefaultGiveUp)
	c.ScanEvery = cmp.Or(c.ScanEvery, time.Hour)
	c.ScanRate = cmp.Or(c.ScanRate, 100)
	return c
}

// problems reports every wrong setting at once.
func (c Config) problems() (p setting.Problems) {
	p.Duration("AskTimeout", c.AskTimeout)
	if c.ScanEvery != NeverScan {
		p.Duration("ScanEvery", c.ScanEvery)
	}
	p.If(c.GiveUp < 0, "GiveUp is %d; it must be positive (0 means the default)", c.GiveUp)
	p.If(c.ScanRate < 0, "ScanRate is %d; it must be positive (0 means the default)", c.ScanRate)
	return p
}

// segments returns how many parts the scan divides the table into. Each costs at least one call. Small ones spread the
// reads evenly over ScanEvery. Only frequent scans get fewer.
func (c Config) segments() int {
	const most = 256
	return int(min(max(c.ScanEvery/(2*time.Second), 1), most))
}
