package reconcile

import (
	"context"
	"log/slog"
	"math"
	"time"

	"github.com/claimonce/claimonce/internal/httpretryguard"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/tablescan"
)

// This file paces the reconciler's scan for stuck records. The scan must finish on time, by default within a day,
// without taking the read capacity that the workers need. Only the leader, which holds the lease in the shared
// checkpoint record, may exceed the minimum rate.

const (
	// minScanRate is the rate, in records per second, for small tables and for processes that don't hold the checkpoint
	// lease.
	minScanRate = 100
	// maxCatchUpFactor is the maximum factor by which a scan speeds up when it is behind schedule.
	maxCatchUpFactor = 2
)

// scanRateLimits prevents a scan from using up store capacity that the workers need.
type scanRateLimits struct {
	parallel  int     // maximum number of concurrent page reads
	pageSize  int     // maximum records per page
	burstRate float64 // maximum records per second when RunOnce compensates for its idle time
}

func (p *tableScanPass) limits() scanRateLimits {
	const (
		// These limits are low because the scan competes with workers for provisioned capacity or PostgreSQL
		// connections.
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

// adjustRate sets the scan rate and page size for the upcoming pages, and emits KindScanLate if the scan is overdue.
func (p *tableScanPass) adjustRate(ctx context.Context) {
	p.refreshTableSize(ctx)
	limits, rate := p.limits(), float64(minScanRate)
	if p.checkpoint.holdsLease() { // Only the leader speeds up; without a lease, every process may be scanning.
		average := p.requiredRate()
		rate = max(average, min(average*p.dutyCycleFactor, limits.burstRate))
	}
	p.scanner.Rate = p.capRate(rate)
	p.scanner.Parallel = limits.parallel
	p.scanner.Query.Limit = min(max(int(p.scanner.Rate), 1), limits.pageSize)
	// PageLimit is set when a run stops in the middle of a page. Without smaller pages, each scheduled run might start
	// that page again and never finish it.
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

// capRate limits rate to ScanRate or, by default, to a fraction of a provisioned table's read capacity. The scanner
// also slows down by itself when pages get slow, but that would come too late here: such a table responds quickly until
// its burst capacity is exhausted, and then throttles the workers too.
func (p *tableScanPass) capRate(rate float64) float64 {
	const capacityShare = 0.25 // Leaves room for commands such as export, which use half the capacity.
	switch {
	case p.cfg.ScanRate > 0:
		return min(rate, float64(p.cfg.ScanRate))
	case p.size.ReadCapacity > 0 && p.recordsPerReadUnit() > 0:
		return min(rate, capacityShare*float64(p.size.ReadCapacity)*p.recordsPerReadUnit())
	}
	return rate
}

// recordsPerReadUnit returns how many records can be scanned per read unit, or 0 if that is unknown.
func (p *tableScanPass) recordsPerReadUnit() float64 {
	if p.size.Bytes <= 0 {
		return 0
	}
	return tablescan.BytesPerReadUnit * float64(p.size.Records) / float64(p.size.Bytes)
}

// requiredRate returns the rate, in records per second, needed to finish the scan within its target duration.
func (p *tableScanPass) requiredRate() float64 {
	records, target := float64(p.estimateRecords()), p.cfg.targetScanDuration()
	planned := records / target.Seconds()
	needed := maxCatchUpFactor * planned
	if left := p.state.StartedAt.Add(target).Sub(p.now()); left > 0 {
		needed = min(needed, (records-float64(p.state.Position.Scanned))/left.Seconds())
	}
	return max(minScanRate, planned, needed)
}

// estimateRecords estimates the size of the table. The count reported by the store may be stale or missing, so scan
// results are considered too.
func (p *tableScanPass) estimateRecords() int64 {
	pos := p.state.Position
	extrapolated := pos.Scanned * int64(pos.Segments) / int64(max(pos.StartedSegments, 1))
	return max(p.size.Records, p.state.LastCount.Scanned, extrapolated)
}

// dutyCycleRateFactor returns how many times faster a scheduled RunOnce must scan, to make up for the gaps between its
// calls. For example, the factor is 20 if RunOnce scans for 15 s every five minutes. Gaps are capped at an hour,
// because a longer gap is more likely to be an outage than part of the schedule.
func (p *tableScanPass) dutyCycleRateFactor() float64 {
	window := time.Until(p.deadline)
	if window <= 0 || p.state.ActiveAt.IsZero() {
		return 1
	}
	gap := min(max(p.now().Sub(p.state.ActiveAt), 0), time.Hour)
	return 1 + float64(gap)/float64(window)
}

// refreshTableSize asks the store for its size once an hour. It retries sooner after an error, because the response
// also includes the read capacity that caps the scan rate.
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
		// A payment's context may carry a guard that blocks HTTP retries, which must not apply to store requests.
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
		eng.Config().Logger.WarnContext(ctx, "cannot read the table size, so the scan may be too slow",
			"operation", p.firstOperationReconciler().operation, "err", err)
	}
}

// logLargeScan logs the estimated cost of a scan if the table is large enough to need more than the minimum rate.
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
		"starting a full table scan", attrs...)
}
