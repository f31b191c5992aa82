package tablescan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/store"
)

// Defaults for an [OnDemandScan]. Rates are in records per second.
const (
	fixedCapacityRate      = 5000
	minOnDemandRate        = 25_000 // about the speed of a single reader
	onDemandTargetDuration = 90 * time.Minute
	// maxOnDemandReadUnits caps the read units consumed per second. It is a quarter of a table's default quota and less
	// than a new table can serve.
	maxOnDemandReadUnits = 10_000

	maxReaders = 32
	// maxPooledReaders limits concurrency on a SQL database, where the scan may share a connection pool with the
	// workers.
	maxPooledReaders = 2

	recordsPerSegment = 100_000
	bytesPerSegment   = 64 << 20
	maxSegments       = 4096

	// A scan gives up if no page succeeds for maxOutage, or if a single page keeps failing for about that long.
	maxOutage   = 10 * time.Minute
	pageRetries = 24
	// The first page gets fewer retries because an error there usually means a missing permission or a wrong address,
	// and there is no progress to lose yet.
	firstPageRetries = 2

	// estimateWarmUp is how long a scan must run before its measured speed is used to estimate the remaining time.
	estimateWarmUp = 10 * time.Second
)

// See https://aws.amazon.com/dynamodb/pricing/on-demand/.
const (
	// BytesPerReadUnit is the number of scanned bytes that DynamoDB bills as one read unit.
	BytesPerReadUnit   = 8 << 10
	dollarsPerReadUnit = 0.125 / 1e6
	assumedRecordBytes = 1 << 10
)

// ErrStop can be returned by the callback of an [OnDemandScan] to stop the scan early without an error.
var ErrStop = errors.New("scan stopped early")

// Options holds the settings of an [OnDemandScan] that an operator can control.
type Options struct {
	// Rate is the maximum number of records to read per second. It may be infinite. The default depends on the table's
	// size and capacity.
	Rate float64
	// Progress, if set, is called before the first page, and after each page or error, on Run's goroutine.
	Progress func(Progress)
}

// Progress describes the progress of an [OnDemandScan]. The estimates are 0 if the table's size is unknown or was
// underestimated.
type Progress struct {
	Scanned       int64
	Total         int64
	TimeLeft      time.Duration
	ReadUnitsLeft float64
	Err           error // a non-fatal error; the scan continues
}

// CostInDollars returns the price of read units on on-demand DynamoDB in us-east-1.
func CostInDollars(readUnits float64) float64 { return readUnits * dollarsPerReadUnit }

// An OnDemandScan reads full records at an operator's request, for a comparison, an export or a search. All such scans
// use the defaults above and never skip a page.
type OnDemandScan struct {
	// Query and Prepare have the same meaning as in [Scanner].
	Query   store.Query
	Prepare func(context.Context, store.Page) (commit func() error)
	// ResumeFrom resumes an earlier scan. The zero value starts a new scan.
	ResumeFrom ResumePosition

	opts    Options
	table   RecordLister
	size    store.TableSize
	sizeErr error
}

// A RecordLister is the subset of the engine's methods that an [OnDemandScan] uses.
type RecordLister interface {
	List(ctx context.Context, q store.Query) (store.Page, error)
	Store() store.Store
}

// NewOperatorScan fetches the table's size and returns a scan tuned for that size.
func NewOperatorScan(ctx context.Context, table RecordLister, opts Options) *OnDemandScan {
	o := &OnDemandScan{Query: store.Query{Full: true}, opts: opts, table: table}
	if size := table.Store().Describe().Size; size != nil {
		o.size, o.sizeErr = size(ctx)
	}
	return o
}

// EstimatedRecords returns the table's approximate size, or 0 if that is unknown.
func (o *OnDemandScan) EstimatedRecords() int64 { return o.size.Records }

// ReadUnits estimates the read units that DynamoDB would bill for scanning the given number of records.
func (o *OnDemandScan) ReadUnits(records int64) float64 {
	recordBytes := float64(assumedRecordBytes)
	if o.hasBilledReads() {
		recordBytes = float64(o.size.Bytes) / float64(o.size.Records)
	}
	return float64(records) * recordBytes / BytesPerReadUnit
}

// hasBilledReads reports whether the store bills scans by size, as DynamoDB does. Such stores report their size in
// bytes.
func (o *OnDemandScan) hasBilledReads() bool { return o.size.Bytes > 0 && o.size.Records > 0 }

// rateLimit returns the maximum number of records to read per second. A limit applies by default because the scanner
// only slows down on its own once it is throttled, and by then the workers are being throttled too.
func (o *OnDemandScan) rateLimit() float64 {
	switch {
	case o.opts.Rate > 0:
		return o.opts.Rate
	case o.size.OnDemand:
		wanted := max(minOnDemandRate, float64(o.size.Records)/onDemandTargetDuration.Seconds())
		return min(wanted, maxOnDemandReadUnits/o.ReadUnits(1))
	case o.size.ReadCapacity > 0:
		return min(fixedCapacityRate, float64(o.size.ReadCapacity)/2/o.ReadUnits(1))
	}
	return fixedCapacityRate
}

func (o *OnDemandScan) readerCount() int {
	if o.hasBilledReads() {
		return maxReaders
	}
	return maxPooledReaders
}

// segmentCount returns the number of segments to split the table into. A small table gets a single segment, so that
// scanning it takes few calls and returns records in a stable order.
func (o *OnDemandScan) segmentCount() int {
	return int(min(max(1, o.size.Records/recordsPerSegment, o.size.Bytes/bytesPerSegment), maxSegments))
}

// EstimateDuration estimates how long it takes to scan the given number of records, assuming that neither the CPU nor
// the network is a bottleneck.
func (o *OnDemandScan) EstimateDuration(records int64) time.Duration {
	const pageUnits = (1 << 20) / BytesPerReadUnit
	pagesPerSecond := float64(min(o.readerCount(), o.segmentCount())) / nominalPageLatency.Seconds()
	return durationAtRate(min(o.rateLimit(), pagesPerSecond*pageUnits/o.ReadUnits(1)), records)
}

func durationAtRate(rate float64, records int64) time.Duration {
	const maxDuration = 1 << 62 // prevents time.Duration overflow
	return time.Duration(min(float64(records)/rate*float64(time.Second), maxDuration))
}

// Run scans the table and calls handle for each page, like [Scanner.Run].
func (o *OnDemandScan) Run(ctx context.Context, handle func(store.Page, ResumePosition) error) error {
	pos := o.ResumeFrom
	pos.Segments = cmp.Or(pos.Segments, o.segmentCount())
	start := time.Now()
	var failingSince time.Time
	s := &Scanner{
		List: o.table.List, Query: o.Query, Prepare: o.Prepare,
		Rate: o.rateLimit(), Parallel: o.readerCount(), Retries: firstPageRetries,
	}
	s.OnRetry = func(err error) {
		if failingSince.IsZero() {
			failingSince = time.Now()
		}
		if time.Since(failingSince) >= maxOutage {
			s.Retries = 0
		}
		o.reportProgress(pos, start, fmt.Errorf("retrying a page: %w", err))
	}
	o.reportProgress(pos, start, o.unknownSizeWarning())
	_, err := s.Run(ctx, pos, func(page store.Page, next ResumePosition) error {
		pos = next
		failingSince = time.Time{}
		s.Retries = pageRetries
		o.reportProgress(pos, start, nil)
		return handle(page, next)
	})
	if errors.Is(err, ErrStop) {
		return nil
	}
	return err
}

func (o *OnDemandScan) unknownSizeWarning() error {
	if o.sizeErr == nil {
		return nil
	}
	return fmt.Errorf("the table's size is unknown, so the scan may be slow: %w", o.sizeErr)
}

func (o *OnDemandScan) reportProgress(pos ResumePosition, start time.Time, err error) {
	if o.opts.Progress == nil {
		return
	}
	p := Progress{Scanned: pos.Scanned, Err: err}
	if remaining := o.size.Records - pos.Scanned; remaining >= 0 {
		p.Total = o.size.Records
		p.TimeLeft = o.EstimateDuration(remaining)
		if n, elapsed := pos.Scanned-o.ResumeFrom.Scanned, time.Since(start); n > 0 && elapsed > estimateWarmUp {
			p.TimeLeft = durationAtRate(float64(n)/elapsed.Seconds(), remaining)
		}
		if o.hasBilledReads() {
			p.ReadUnitsLeft = o.ReadUnits(remaining)
		}
	}
	o.opts.Progress(p)
}
