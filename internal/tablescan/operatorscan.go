package tablescan

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/store"
)

// The defaults of an [OnDemandScan]. Rates are in records per second.
const (
	fixedCapacityRate      = 5000
	minOnDemandRate        = 25_000 // about the speed of a single reader
	onDemandTargetDuration = 90 * time.Minute
	// maxOnDemandReadUnits per second are a quarter of a table's default quota, and less than a new table can serve.
	maxOnDemandReadUnits = 10_000

	maxReaders = 32
	// maxPooledReaders is for a database, whose connection pool the workers may share.
	maxPooledReaders = 2

	recordsPerSegment = 100_000
	bytesPerSegment   = 64 << 20
	maxJobSegments    = 4096

	// A scan gives up after maxOutage without a page, or if a single page fails for about as long.
	maxOutage   = 10 * time.Minute
	pageRetries = 24
	// An error on the first page is usually a missing permission or a wrong address, and no work is lost yet.
	firstPageRetries = 2

	// estimateWarmUp is how long a scan runs before its own speed predicts the time left.
	estimateWarmUp = 10 * time.Second
)

// See https://aws.amazon.com/dynamodb/pricing/on-demand/.
const (
	// BytesPerReadUnit is how much of a scan DynamoDB bills as one read unit.
	BytesPerReadUnit   = 8 << 10
	dollarsPerReadUnit = 0.125 / 1e6
	assumedRecordBytes = 1 << 10
)

// ErrStop ends an [OnDemandScan] early and without an error, if its callback returns it.
var ErrStop = errors.New("the scan has found enough")

// Options are an operator's choices for an [OnDemandScan].
type Options struct {
	// Rate is the most records to read per second. It may be infinite. Default: what the table's size calls for.
	Rate float64
	// Progress, if set, is called before the first page, and after each page or error, on Run's goroutine.
	Progress func(Progress)
}

// Progress says how far an [OnDemandScan] has come. The estimates are 0 if the table's size is unknown or was too low.
type Progress struct {
	Scanned       int64
	Total         int64
	TimeLeft      time.Duration
	ReadUnitsLeft float64
	Err           error // The scan goes on despite it.
}

// CostInDollars returns the price of read units on on-demand DynamoDB in us-east-1.
func CostInDollars(readUnits float64) float64 { return readUnits * dollarsPerReadUnit }

// An OnDemandScan is a scan of whole records that an operator waits for: a comparison, an export or a search. All of
// them share the defaults above. Such a scan never skips a page.
type OnDemandScan struct {
	// Query and Prepare are as in [Scanner].
	Query   store.Query
	Prepare func(context.Context, store.Page) (commit func() error)
	// ResumeFrom resumes an earlier scan. The zero value starts a new scan.
	ResumeFrom ResumePosition

	opts    Options
	table   RecordLister
	size    store.TableSize
	sizeErr error
}

// A RecordLister is what an [OnDemandScan] needs of the engine.
type RecordLister interface {
	List(ctx context.Context, q store.Query) (store.Page, error)
	Store() store.Store
}

// NewOperatorScan asks for the table's size, and plans a scan.
func NewOperatorScan(ctx context.Context, table RecordLister, opts Options) *OnDemandScan {
	j := &OnDemandScan{Query: store.Query{Full: true}, opts: opts, table: table}
	if size := table.Store().Describe().Size; size != nil {
		j.size, j.sizeErr = size(ctx)
	}
	return j
}

// EstimatedRecords returns the table's approximate size, or 0 if that is unknown.
func (o *OnDemandScan) EstimatedRecords() int64 { return o.size.Records }

// ReadUnits returns what DynamoDB would bill for so many of the table's records.
func (o *OnDemandScan) ReadUnits(records int64) float64 {
	recordBytes := float64(assumedRecordBytes)
	if o.hasBilledReads() {
		recordBytes = float64(o.size.Bytes) / float64(o.size.Records)
	}
	return float64(records) * recordBytes / BytesPerReadUnit
}

// hasBilledReads reports whether the store gives the size in bytes by which a scan is billed, as DynamoDB does.
func (o *OnDemandScan) hasBilledReads() bool { return o.size.Bytes > 0 && o.size.Records > 0 }

// rateLimit returns the most records to read per second. There is a limit even by default: the scanner slows down when
// the table throttles it, but by then the workers are throttled too.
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

// segmentCount leaves a small table in one piece, so its scan needs few calls and has a stable order.
func (o *OnDemandScan) segmentCount() int {
	return int(min(max(1, o.size.Records/recordsPerSegment, o.size.Bytes/bytesPerSegment), maxJobSegments))
}

// EstimateDuration returns how long so many records take, if neither the CPU nor the network holds the scan up.
func (o *OnDemandScan) EstimateDuration(records int64) time.Duration {
	const pageUnits = (1 << 20) / BytesPerReadUnit
	pagesPerSecond := float64(min(o.readerCount(), o.segmentCount())) / nominalPageLatency.Seconds()
	return durationAtRate(min(o.rateLimit(), pagesPerSecond*pageUnits/o.ReadUnits(1)), records)
}

func durationAtRate(rate float64, records int64) time.Duration {
	const longest = 1 << 62 // A longer time would overflow.
	return time.Duration(min(float64(records)/rate*float64(time.Second), longest))
}

// Run scans the table, and calls handle as [Scanner.Run] does.
func (o *OnDemandScan) Run(ctx context.Context, handle func(store.Page, ResumePosition) error) error {
	at := o.ResumeFrom
	at.Segments = cmp.Or(at.Segments, o.segmentCount())
	began := time.Now()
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
		o.reportProgress(at, began, fmt.Errorf("retrying a page: %w", err))
	}
	o.reportProgress(at, began, o.unknownSizeWarning())
	_, err := s.Run(ctx, at, func(page store.Page, after ResumePosition) error {
		at = after
		failingSince = time.Time{}
		s.Retries = pageRetries
		o.reportProgress(at, began, nil)
		return handle(page, after)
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

func (o *OnDemandScan) reportProgress(at ResumePosition, began time.Time, err error) {
	if o.opts.Progress == nil {
		return
	}
	p := Progress{Scanned: at.Scanned, Err: err}
	if left := o.size.Records - at.Scanned; left >= 0 {
		p.Total = o.size.Records
		p.TimeLeft = o.EstimateDuration(left)
		if read, took := at.Scanned-o.ResumeFrom.Scanned, time.Since(began); read > 0 && took > estimateWarmUp {
			p.TimeLeft = durationAtRate(float64(read)/took.Seconds(), left)
		}
		if o.hasBilledReads() {
			p.ReadUnitsLeft = o.ReadUnits(left)
		}
	}
	o.opts.Progress(p)
}
