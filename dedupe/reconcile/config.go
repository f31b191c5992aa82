package reconcile

import (
	"cmp"
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/stdext/configcheck"
)

// NeverScan as [Config].ScanInterval turns the scan off, for example in a test.
// Nobody then finds a record whose message is gone.
const NeverScan time.Duration = -1

// Config holds the settings of a [Reconciler]. A zero value means the default. The waits between lookups follow from
// the client's Lease.
type Config struct {
	// LookupTimeout is how long one lookup, or one sending of outbox messages, may take. Raise it if your provider's
	// search is slow. A lookup that runs out of time has no result, but counts toward MaxLookups.
	//
	// The default is 30 s.
	LookupTimeout time.Duration
	// MaxLookups is how often an unknown outcome is looked up before it is left to an operator, with [KindGivenUp].
	// Raise it if your provider's search can be down for long.
	//
	// The command line and the console don't know this setting, so they assume the default.
	//
	// The default is 30. That lasts about a day.
	MaxLookups int

	// ScanInterval is how often all records are scanned. Only the scan finds an operation whose worker and message are
	// both gone. [NeverScan] turns it off.
	//
	// Set it to find those operations sooner, or to pay for fewer reads. On a large table, an hour costs 24 times as
	// much as the default.
	//
	// The default is every hour up to 360,000 records, then as often as 100 records a second allow, and once a day
	// above 7.2 million records.
	ScanInterval time.Duration
	// ScanRate is the most records that the scan reads in a second. Set it, to the same value in every process, if the
	// table has little read capacity to spare. If it is too low, you get [KindScanLate].
	//
	// DynamoDB bills half a read unit per 4 KiB, so 100 records of 1 KiB cost 13 units.
	//
	// The default is a quarter of a DynamoDB table's provisioned or maximum read capacity, and otherwise no limit.
	ScanRate int

	// Observe gets every [Event]. Set it to keep your own metrics, or to tell an operator of [KindGivenUp] and
	// [KindNeedsAttention]. It is called concurrently, and must not block.
	//
	// By default events only go to the client's logger.
	Observe func(ctx context.Context, e Event)
}

func (c Config) withDefaults() Config {
	const defaultLookupTimeout = 30 * time.Second
	c.LookupTimeout = cmp.Or(c.LookupTimeout, defaultLookupTimeout)
	c.MaxLookups = cmp.Or(c.MaxLookups, engine.DefaultMaxLookups)
	return c
}

// These minimums catch a number without a unit, such as a day in milliseconds, and still let a test or a demo run
// quickly.
const (
	smallestScanInterval = 100 * time.Millisecond
	smallestMaxLatency   = 100 * time.Millisecond // for the maxLatency of a recovery such as [Lookup]
)

// validate reports every wrong setting at once.
func (c Config) validate() (p configcheck.Problems) {
	p.CheckDuration("LookupTimeout", c.LookupTimeout)
	if c.ScanInterval != NeverScan {
		p.CheckMinDuration("ScanInterval", c.minScanInterval(), smallestScanInterval)
	}
	p.AddIf(c.MaxLookups < 0, "MaxLookups is %d; it must be positive (0 means the default)", c.MaxLookups)
	p.AddIf(c.ScanRate < 0, "ScanRate is %d; it must be positive (0 means the default)", c.ScanRate)
	return p
}

// scanSegments returns how many parts the scan divides the table into. Each costs at least one call. Small ones spread
// the reads evenly over ScanInterval. Only frequent scans get fewer.
func (c Config) scanSegments() int {
	const most, shortestShare = 256, 2 * time.Second
	return int(min(max(c.minScanInterval()/shortestShare, 1), most))
}

const day = 24 * time.Hour

// minScanInterval returns the least time between the starts of two scans.
func (c Config) minScanInterval() time.Duration { return cmp.Or(c.ScanInterval, time.Hour) }

// targetScanDuration returns how long the scan of a large table should take. It leaves a sixth for outages and growth.
func (c Config) targetScanDuration() time.Duration {
	const sixths = 6
	limit := cmp.Or(c.ScanInterval, day)
	return limit - limit/sixths
}
