package reconcile

import (
	"context"
	"log/slog"
	"math"
	"time"

	"github.com/claimonce/claimonce/internal/httpretryguard"
	"github.com/claimonce/claimonce/internal/stdext/backoff"
	"github.com/claimonce/claimonce/internal/tablescan"
)

// This file paces the reconciler's scan for stuck records. The scan must end in time, by default within a day, without
// taking the read capacity that the workers need. Only the leader, which holds the lease in the shared checkpoint
// record, may exceed the minimum rate.

const (
	// minScanRate is the records per second of a small table, and of a process without the checkpoint's lease.
	minScanRate = 100
	// maxCatchUpFactor is how many times faster a scan may read while it is behind its schedule.
	maxCatchUpFactor = 2
)

// scanRateLimits keep a scan from taking what the workers need.
type scanRateLimits struct {
	parallel  int     // pages in flight
	pageSize  int     // records
	burstRate float64 // records per second, up to which a scheduled run (RunOnce) makes up for its pauses
}

func (p *tableScanPass) limits() scanRateLimits {
	const (
		// A table with fixed capacity shares it with the workers, and PostgreSQL shares their connections.
		fixedParallel, fixedPage, fixedBurst = 2, 1000, 5000
		// A new on-demand table serves 12,000 read units a second.
		onDemandParallel, onDemandPage, onDemandBurstUnits = 16, 5000, 10_000
	)
	if !p.size.OnDemand || p.recordsPerReadUnit() == 0 {
		return scanRateLimits{parallel: fixedParallel, pageSize: fixedPage, burstRate: fixedBurst}
	}
	return scanRateLimits{
		parallel: onDemandParallel, pageSize: onDemandPage, burstRate: onDemandBurstUnits * p.recordsPerReadUnit(),
	}
}

// adjustRate sets the speed for the next pages, and reports a scan that is late all the same.
func (p *tableScanPass) adjustRate(ctx context.Context) {
	p.refreshTableSize(ctx)
	limits, rate := p.limits(), float64(minScanRate)
	if p.checkpoint.holdsLease() { // Otherwise every process of the fleet may be scanning.
		average := p.requiredRate()
		rate = max(average, min(average*p.dutyCycleFactor, limits.burstRate))
	}
	p.scanner.Rate = p.capRate(rate)
	p.scanner.Parallel = limits.parallel
	p.scanner.Query.Limit = min(max(int(p.scanner.Rate), 1), limits.pageSize)
	// PageLimit is set when a run has ended in the middle of a page. Without shorter pages, each scheduled run might
	// start that page again and never finish it.
	if p.state.PageLimit >= limits.pageSize {
		p.state.PageLimit = 0
	}
	if p.state.PageLimit > 0 {
		p.scanner.Query.Limit = min(p.scanner.Query.Limit, p.state.PageLimit)
	}

	now := p.now()
	age := now.Sub(p.state.StartedAt)
	if age > max(day, p.cfg.ScanInterval) && now.Sub(p.state.LateReportedAt) >= time.Hour {
		p.state.LateReportedAt = now
		p.reportEvent(ctx, Event{Kind: KindScanLate, Took: age})
	}
}

// capRate applies ScanRate, or by default a share of a provisioned table's read capacity. The scanner also slows down
// by itself when pages get slow, but that would come too late here: such a table responds quickly until its burst
// capacity is gone, and then throttles the workers too.
func (p *tableScanPass) capRate(rate float64) float64 {
	const capacityShare = 0.25 // A command such as export takes half.
	switch {
	case p.cfg.ScanRate > 0:
		return min(rate, float64(p.cfg.ScanRate))
	case p.size.ReadCapacity > 0 && p.recordsPerReadUnit() > 0:
		return min(rate, capacityShare*float64(p.size.ReadCapacity)*p.recordsPerReadUnit())
	}
	return rate
}

// recordsPerReadUnit returns how many records one read unit pays for, or 0 if that is unknown.
func (p *tableScanPass) recordsPerReadUnit() float64 {
	if p.size.Bytes <= 0 {
		return 0
	}
	return tablescan.BytesPerReadUnit * float64(p.size.Records) / float64(p.size.Bytes)
}

// requiredRate returns the records per second at which the rest of the table is read in the rest of the target time.
func (p *tableScanPass) requiredRate() float64 {
	records, target := float64(p.estimateRecords()), p.cfg.targetScanDuration()
	planned := records / target.Seconds()
	needed := maxCatchUpFactor * planned
	if left := p.state.StartedAt.Add(target).Sub(p.now()); left > 0 {
		needed = min(needed, (records-float64(p.state.Position.Scanned))/left.Seconds())
	}
	return max(minScanRate, planned, needed)
}

// estimateRecords estimates the size of the table. The store's own figure may lag, or be missing.
func (p *tableScanPass) estimateRecords() int64 {
	at := p.state.Position
	extrapolated := at.Scanned * int64(at.Segments) / int64(max(at.StartedSegments, 1))
	return max(p.size.Records, p.state.LastCount.Scanned, extrapolated)
}

// dutyCycleRateFactor returns how many times faster a scheduled RunOnce must scan, to make up for the gaps between its
// calls. It is 20 for a RunOnce that has 15 s every five minutes. A gap counts as an hour at most, because a longer one
// is more likely an outage than the schedule.
func (p *tableScanPass) dutyCycleRateFactor() float64 {
	window := time.Until(p.deadline)
	if window <= 0 || p.state.ActiveAt.IsZero() {
		return 1
	}
	gap := min(max(p.now().Sub(p.state.ActiveAt), 0), time.Hour)
	return 1 + float64(gap)/float64(window)
}

// refreshTableSize asks the store for its size once an hour. It retries an error sooner, because the size also
// has the read capacity that caps the scan.
func (p *tableScanPass) refreshTableSize(ctx context.Context) {
	if time.Now().Before(p.nextSizeAt) {
		return
	}
	p.nextSizeAt = time.Now().Add(time.Hour)
	eng := p.firstOperationReconciler().engine
	err := callStoreWithTimeout(ctx, func(ctx context.Context) error {
		estimate := eng.Store().Describe().Size
		if estimate == nil {
			return nil
		}
		// If ctx comes from a payment, it may block repeated HTTP requests. The store's own are exempt.
		size, err := estimate(httpretryguard.WithoutGuard(ctx))
		if err == nil {
			p.size = size
			p.sizeFailures = 0
		}
		return err
	})
	if err != nil && ctx.Err() == nil {
		p.nextSizeAt = time.Now().Add(backoff.ExponentialDelay(10*time.Second, time.Hour, p.sizeFailures))
		p.sizeFailures++
		eng.Config().Logger.WarnContext(ctx, "the table's size cannot be read, so the scan may be too slow",
			"operation", p.firstOperationReconciler().operation, "err", err)
	}
}

// logLargeScan shows what a scan will cost, if its table needs more than the minimum rate.
func (p *tableScanPass) logLargeScan(ctx context.Context) {
	if p.requiredRate() <= minScanRate || !p.checkpoint.holdsLease() {
		return
	}
	rate := p.capRate(p.requiredRate())
	duration := time.Duration(math.Round(float64(p.estimateRecords())/rate)) * time.Second
	attrs := []slog.Attr{
		slog.String("operation", p.firstOperationReconciler().operation),
		slog.Int64("records", p.estimateRecords()), slog.Int("records_per_second", int(rate)),
		slog.String("duration", duration.String()),
	}
	if p.size.Bytes > 0 {
		attrs = append(attrs, slog.Int64("read_units", p.size.Bytes/tablescan.BytesPerReadUnit))
	}
	p.firstOperationReconciler().engine.Config().Logger.LogAttrs(ctx, slog.LevelInfo,
		"a scan of the whole table begins", attrs...)
}
