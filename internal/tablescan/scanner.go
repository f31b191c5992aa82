// Package tablescan implements parallel, rate-limited, resumable scans of an entire table. A scan backs off when reads
// fail or slow down, so that it does not starve the workers.
package tablescan

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/std/optionaltime"
	"github.com/claimonce/claimonce/internal/std/safecall"
	"github.com/claimonce/claimonce/store"
)

// Bounds of the backoff delay after a failed page read.
const (
	minBackoff = time.Second
	maxBackoff = 30 * time.Second
)

// A Scanner reads a table. Its rate-limiting state carries over between calls to Run. It is not safe for concurrent
// use, but Run's callback may change its settings.
type Scanner struct {
	// List is the store's List function. It is called concurrently from multiple goroutines.
	List func(context.Context, store.Query) (store.Page, error)
	// Query selects the records to read. The scanner fills in the segment and cursor. Query.OnUnreadable is called on
	// Run's goroutine, just before the affected page is passed to Run's callback.
	Query store.Query
	// Prepare, if set, performs the per-page work that can run in parallel. It runs on the goroutine that read the
	// page. The commit function it returns is called on Run's goroutine, just before the page is passed to Run's
	// callback. If commit fails, Run returns the error.
	Prepare func(context.Context, store.Page) (commit func() error)
	// Rate is the maximum number of records to read per second. Zero means no limit.
	Rate float64
	// Parallel is the maximum number of pages in flight. The scanner uses only as many as it needs to reach Rate. Zero
	// is treated as 1.
	Parallel int
	// SegmentInterval is the minimum time between starting one segment and the next. It spreads the scan of a small
	// table out over time.
	SegmentInterval time.Duration
	// Retries is the number of times a failed page is retried before Run gives up.
	Retries int
	// OnRetry, if set, is called on Run's goroutine with the error from each page that will be retried.
	OnRetry func(error)

	congestion    congestionControl
	pageSize      int       // number of records in the last page, used to estimate the next one
	nextPageAt    time.Time // when Rate allows another page
	nextSegmentAt time.Time
	pausedUntil   time.Time // end of the pause caused by an error or congestion
}

// A PageError reports that a page of a segment could not be read.
type PageError struct {
	Segment int
	Err     error
}

func (e *PageError) Error() string { return e.Err.Error() }

func (e *PageError) Unwrap() error { return e.Err }

// Run scans from the given position until it reaches the end of the table, ctx is done, handle returns an error, or a
// page runs out of retries ([PageError]).
//
// It calls handle on the caller's goroutine, one page at a time, passing the position after that page. Run returns the
// position after the last successfully handled page. Resuming from there reads exactly the remaining pages.
func (s *Scanner) Run(
	ctx context.Context, from ResumePosition, handle func(store.Page, ResumePosition) error,
) (ResumePosition, error) {
	r := &scanRun{
		Scanner: s, position: from, idleSegments: slices.Sorted(maps.Keys(from.Cursors)),
		failures: map[int]int{}, responses: make(chan pageResponse),
	}
	defer r.readers.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for !r.position.Done() {
		if ctx.Err() != nil {
			return r.position, context.Cause(ctx)
		}
		select {
		case <-ctx.Done():
		case <-r.requestPages(ctx):
		case resp := <-r.responses:
			if err := r.handleResponse(ctx, resp, handle); err != nil {
				return r.position, err
			}
		}
	}
	return r.position, nil
}

// A scanRun holds the state of one call to Run. Each segment in progress either is idle or has exactly one page in
// flight.
type scanRun struct {
	*Scanner

	position     ResumePosition
	idleSegments []int
	failures     map[int]int // consecutive failures per segment
	responses    chan pageResponse
	readers      sync.WaitGroup
}

// A pageResponse is the result of one call to List.
type pageResponse struct {
	segment       int
	reservedDelay time.Duration // rate-limit delay reserved in advance, based on the estimated page size
	startedAt     time.Time
	latency       time.Duration
	page          store.Page
	unreadable    []unreadableItem
	commit        func() error
	err           error
}

type unreadableItem struct {
	id  string
	err error
}

func (r *scanRun) pagesInFlight() int { return len(r.position.Cursors) - len(r.idleSegments) }

// requestPages starts as many page reads as the limits currently allow. It returns a channel that fires when the next
// read is due, or nil if the scan must wait for a response first.
func (r *scanRun) requestPages(ctx context.Context) <-chan time.Time {
	for r.pagesInFlight() < r.congestion.maxInFlight() {
		wait := max(time.Until(r.nextPageAt), time.Until(r.pausedUntil))
		if len(r.idleSegments) == 0 {
			if r.position.StartedSegments >= r.position.Segments {
				return nil
			}
			wait = max(wait, time.Until(r.nextSegmentAt))
		}
		if wait > 0 {
			return time.After(wait)
		}
		r.requestPage(ctx, r.takeSegment())
	}
	return nil
}

// takeSegment returns an idle segment, or else starts a new one.
func (r *scanRun) takeSegment() (segment int) {
	if len(r.idleSegments) > 0 {
		segment = r.idleSegments[0]
		r.idleSegments = r.idleSegments[1:]
		return segment
	}
	r.position, segment = r.position.startSegment()
	r.nextSegmentAt = time.Now().Add(r.SegmentInterval)
	return segment
}

// requestPage reads the segment's next page in a new goroutine.
func (r *scanRun) requestPage(ctx context.Context, segment int) {
	resp := pageResponse{segment: segment, reservedDelay: r.rateLimitDelay(r.pageSize), startedAt: time.Now()}
	r.nextPageAt = resp.startedAt.Add(resp.reservedDelay)
	list, prepare, q := r.List, r.Prepare, r.Query
	q.Segment, q.TotalSegments = segment, r.position.Segments
	q.Cursor = r.position.Cursors[segment]
	if q.OnUnreadable != nil {
		q.OnUnreadable = func(id string, err error) {
			resp.unreadable = append(resp.unreadable, unreadableItem{id, err})
		}
	}
	r.readers.Go(func() {
		if panicErr := safecall.RunInGoroutine(func() { resp.page, resp.err = list(ctx, q) }); panicErr != nil {
			resp.err = fmt.Errorf("the store %w", panicErr)
		}
		resp.latency = time.Since(resp.startedAt)
		if prepare != nil && resp.err == nil {
			resp.commit = prepare(ctx, resp.page)
		}
		select {
		case r.responses <- resp:
		case <-ctx.Done():
		}
	})
}

// rateLimitDelay returns the time it takes to read the given number of records at Rate. An empty page counts as one
// record.
func (s *Scanner) rateLimitDelay(records int) time.Duration {
	if s.Rate <= 0 {
		return 0
	}
	return time.Duration(float64(max(records, 1)) / s.Rate * float64(time.Second))
}

// handleResponse passes a page to handle and advances the position, or schedules a retry if the read failed.
func (r *scanRun) handleResponse(
	ctx context.Context, resp pageResponse, handle func(store.Page, ResumePosition) error,
) error {
	if resp.err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	r.adjustRate(resp)
	if resp.err != nil {
		return r.scheduleRetry(resp)
	}
	delete(r.failures, resp.segment)
	for _, item := range resp.unreadable {
		r.Query.OnUnreadable(item.id, item.err)
	}
	if resp.commit != nil {
		if err := resp.commit(); err != nil {
			return err
		}
	}
	next := r.position.advanceSegment(resp.segment, resp.page.NextCursor)
	next.Scanned += int64(r.pageSize)
	if err := handle(resp.page, next); err != nil {
		return err
	}
	r.position = next
	if resp.page.NextCursor != "" {
		r.idleSegments = append(r.idleSegments, resp.segment)
	}
	return nil
}

// adjustRate updates the pacing after a response. requestPage reserved a rate-limit delay based on an estimated page
// size, so adjustRate corrects the delay using the actual size. After a slow or failed page, congestion control halves
// the number of pages in flight, as TCP does. If that number drops below one, the scan pauses between pages.
func (r *scanRun) adjustRate(resp pageResponse) {
	if resp.err == nil {
		r.pageSize = max(resp.page.Scanned, len(resp.page.Records))
		r.nextPageAt = r.nextPageAt.Add(r.rateLimitDelay(r.pageSize) - resp.reservedDelay)
	}
	inUse := float64(r.pagesInFlight())
	// At a low Rate the scan spends most of its time waiting, so on average less than one page is in flight. Congestion
	// control must halve that fraction. Starting from a whole page could produce a pause shorter than the existing
	// rate-limit delay, which would have no effect.
	if resp.reservedDelay > nominalPageLatency {
		inUse = float64(nominalPageLatency) / float64(resp.reservedDelay)
	}
	r.congestion.adjustCongestionWindow(resp, inUse, max(r.Parallel, 1))
	r.pauseFor(r.congestion.pageDelay())
}

func (r *scanRun) scheduleRetry(resp pageResponse) error {
	failures := r.failures[resp.segment]
	r.pauseFor(backoff.ExponentialDelay(minBackoff, maxBackoff, failures))
	if failures >= r.Retries || errors.Is(resp.err, store.ErrMisconfigured) {
		return &PageError{Segment: resp.segment, Err: resp.err}
	}
	if r.OnRetry != nil {
		r.OnRetry(resp.err)
	}
	r.failures[resp.segment]++
	r.idleSegments = append(r.idleSegments, resp.segment)
	return nil
}

func (s *Scanner) pauseFor(d time.Duration) {
	s.pausedUntil = optionaltime.Latest(s.pausedUntil, time.Now().Add(d))
}
