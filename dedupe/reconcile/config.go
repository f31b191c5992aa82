package reconcile

import (
	"cmp"
	"context"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/std/configcheck"
)

// NeverScan is a value for [Config].ScanInterval that disables the table scan, for example in tests. Without the scan,
// a stuck record whose message was lost goes undetected.
const NeverScan time.Duration = -1

// Config configures a [Reconciler]. Zero-valued fields use their defaults. The delays between lookups are derived from
// the client's Lease.
type Config struct {
	// LookupTimeout is the time limit for a single lookup or a single attempt to send outbox messages. Increase it if
	// your provider's search is slow. A lookup that times out yields no result but still counts toward MaxLookups.
	//
	// The default is 30 s.
	LookupTimeout time.Duration
	// MaxLookups is the number of times an unknown outcome is looked up before the reconciler reports [KindGivenUp] and
	// leaves it to an operator. Increase it if your provider's search can have long outages.
	//
	// The CLI and the console cannot see this setting, so they assume the default. A lookup made during a retry of
	// dedupe.Do or of an HTTP request also uses the default, both for this setting and for LookupTimeout.
	//
	// The default is 30. With backoff, that many lookups take about a day.
	MaxLookups int

	// ScanInterval is how often all records are scanned. Only the scan finds an operation whose worker and message are
	// both gone. [NeverScan] turns it off.
	//
	// Set it to find those operations sooner or to reduce read costs. On a large table, scanning hourly costs 24 times
	// as much as the default.
	//
	// The default is hourly for up to 360,000 records, daily for more than 7.2 million, and in between as often as a
	// rate of 100 records per second allows.
	ScanInterval time.Duration
	// ScanRate is the maximum number of records that the scan reads per second. Set it if the table has little spare
	// read capacity, and use the same value in every process. If it is too low, the reconciler reports [KindScanLate].
	//
	// DynamoDB bills half a read unit per 4 KiB, so 100 records of 1 KiB cost 13 units.
	//
	// The default is a quarter of a DynamoDB table's provisioned or maximum read capacity, and otherwise no limit.
	ScanRate int

	// Observe is called for every [Event]. Use it to record your own metrics or to alert an operator to [KindGivenUp]
	// and [KindNeedsAttention]. It is called concurrently and must not block.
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

// These minimums catch durations given without a unit, such as a day written as a number of milliseconds, but are small
// enough to let tests and demos run quickly.
const (
	smallestScanInterval = 100 * time.Millisecond
	smallestMaxLatency   = 100 * time.Millisecond // for the maxLatency of a recovery such as [Lookup]
)

// validate reports all invalid settings.
func (c Config) validate() (p configcheck.Problems) {
	p.CheckDuration("LookupTimeout", c.LookupTimeout)
	if c.ScanInterval != NeverScan {
		p.CheckMinDuration("ScanInterval", c.minScanInterval(), smallestScanInterval)
	}
	p.AddIf(c.MaxLookups < 0, "MaxLookups is %d; it must be positive (0 means the default)", c.MaxLookups)
	p.AddIf(c.ScanRate < 0, "ScanRate is %d; it must be positive (0 means the default)", c.ScanRate)
	return p
}

// scanSegments returns the number of segments that the scan divides the table into. Small segments spread the reads
// evenly over ScanInterval, but each costs at least one call, so very frequent scans use fewer of them.
func (c Config) scanSegments() int {
	const maxSegments, minSegmentInterval = 256, 2 * time.Second
	return int(min(max(c.minScanInterval()/minSegmentInterval, 1), maxSegments))
}

const day = 24 * time.Hour

// minScanInterval returns the minimum time from the start of one scan to the start of the next.
func (c Config) minScanInterval() time.Duration { return cmp.Or(c.ScanInterval, time.Hour) }

// targetScanDuration returns how long the scan of a large table should take. It reserves a sixth of the interval as
// headroom for outages and table growth.
func (c Config) targetScanDuration() time.Duration {
	const sixths = 6
	limit := cmp.Or(c.ScanInterval, day)
	return limit - limit/sixths
}
