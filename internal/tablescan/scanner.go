// Package tablescan reads a whole table: in parallel segments, at a limited rate, and resumably.
// It slows down when pages fail or get slow, so that it does not starve the workers.
package tablescan

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/stdext/backoff"
	"github.com/claimonce/claimonce/internal/stdext/safecall"
	"github.com/claimonce/claimonce/store"
)

// The backoff after a failed page.
const (
	minBackoff = time.Second
	maxBackoff = 30 * time.Second
)

// A Scanner reads a table. It remembers its rate from one Run to the next. It is not safe for concurrent use, but
// Run's callback may change its settings.
type Scanner struct {
	// List is the store's. It is called from several goroutines.
	List func(context.Context, store.Query) (store.Page, error)
	// Query selects the records. The scanner sets its segment and cursor. Its OnUnreadable is called just before Run's
	// callback gets the same page, on the same goroutine.
	Query store.Query
	// Prepare, if set, does the work on a page that can run in parallel, on the goroutine that has read the page.
	// commit is called just before Run's callback gets that page, on the same goroutine. Its error ends Run.
	Prepare func(context.Context, store.Page) (commit func() error)
	// Rate is the most records to read per second. 0 means no limit.
	Rate float64
	// Parallel is the most pages in flight. The scanner uses only as many as Rate needs. 0 means 1.
	Parallel int
	// SegmentInterval is the least time between the starts of two segments. It spreads the scan of a small table.
	SegmentInterval time.Duration
	// Retries is how often a failed page is tried again before Run gives up.
	Retries int
	// OnRetry, if set, gets the error of each page that will be tried again, on Run's goroutine.
	OnRetry func(error)

	congestion    congestionControl
	pageSize      int       // records in the last page, as a guess for the next
	nextPageAt    time.Time // when Rate allows another page
	nextSegmentAt time.Time
	pausedUntil   time.Time // after an error, or under congestion
}

// A PageError says that a page of a segment could not be read.
type PageError struct {
	Segment int
	Err     error
}

func (e *PageError) Error() string { return e.Err.Error() }

func (e *PageError) Unwrap() error { return e.Err }

// Run scans from a position until the table ends, ctx ends, handle fails, or a page fails too often ([PageError]).
//
// It calls handle for one page at a time, on the caller's goroutine, with the position after that page. Run returns
// the position after the last page that handle accepted. A scan from there reads exactly the remaining pages.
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
		case got := <-r.responses:
			if err := r.handleResponse(ctx, got, handle); err != nil {
				return r.position, err
			}
		}
	}
	return r.position, nil
}

// A scanRun is one call of Run. Each open segment is either idle, or has exactly one page in flight.
type scanRun struct {
	*Scanner

	position     ResumePosition
	idleSegments []int
	failures     map[int]int // in a row, by segment
	responses    chan pageResponse
	readers      sync.WaitGroup
}

// A pageResponse is the result of one call of List.
type pageResponse struct {
	segment       int
	reservedDelay time.Duration // of the rate, before the page's size was known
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

// requestPages starts the pages that are allowed now. Its channel fires when time alone will allow another.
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
	got := pageResponse{segment: segment, reservedDelay: r.rateLimitDelay(r.pageSize), startedAt: time.Now()}
	r.nextPageAt = got.startedAt.Add(got.reservedDelay)
	list, prepare, q := r.List, r.Prepare, r.Query
	q.Segment, q.TotalSegments = segment, r.position.Segments
	q.Cursor = r.position.Cursors[segment]
	if q.OnUnreadable != nil {
		q.OnUnreadable = func(id string, err error) { got.unreadable = append(got.unreadable, unreadableItem{id, err}) }
	}
	r.readers.Go(func() {
		if panicErr := safecall.RunInGoroutine(func() { got.page, got.err = list(ctx, q) }); panicErr != nil {
			got.err = fmt.Errorf("the store %w", panicErr)
		}
		got.latency = time.Since(got.startedAt)
		if prepare != nil && got.err == nil {
			got.commit = prepare(ctx, got.page)
		}
		select {
		case r.responses <- got:
		case <-ctx.Done():
		}
	})
}

// rateLimitDelay returns how long so many records take at Rate. An empty page costs as much as one record.
func (s *Scanner) rateLimitDelay(records int) time.Duration {
	if s.Rate <= 0 {
		return 0
	}
	return time.Duration(float64(max(records, 1)) / s.Rate * float64(time.Second))
}

// handleResponse passes a page to handle and moves the position, or plans to read the page again.
func (r *scanRun) handleResponse(
	ctx context.Context, got pageResponse, handle func(store.Page, ResumePosition) error,
) error {
	if got.err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	r.adjustRate(got)
	if got.err != nil {
		return r.scheduleRetry(got)
	}
	delete(r.failures, got.segment)
	for _, item := range got.unreadable {
		r.Query.OnUnreadable(item.id, item.err)
	}
	if got.commit != nil {
		if err := got.commit(); err != nil {
			return err
		}
	}
	next := r.position.advanceSegment(got.segment, got.page.NextCursor)
	next.Scanned += int64(r.pageSize)
	if err := handle(got.page, next); err != nil {
		return err
	}
	r.position = next
	if got.page.NextCursor != "" {
		r.idleSegments = append(r.idleSegments, got.segment)
	}
	return nil
}

// adjustRate paces the next page. requestPage had to guess this page's size for the rate limit, so the delay is now
// corrected by the real size. After a slow or failed page, congestion control halves the pages in flight, as TCP does.
// Below one page, it pauses between pages.
func (r *scanRun) adjustRate(got pageResponse) {
	if got.err == nil {
		r.pageSize = max(got.page.Scanned, len(got.page.Records))
		r.nextPageAt = r.nextPageAt.Add(r.rateLimitDelay(r.pageSize) - got.reservedDelay)
	}
	inUse := float64(r.pagesInFlight())
	// At a low Rate the scan mostly waits, so on average only a fraction of a page is in flight. Halve that fraction.
	// Halving a whole page could give a pause that is shorter than the present wait, and changes nothing.
	if got.reservedDelay > nominalPageLatency {
		inUse = float64(nominalPageLatency) / float64(got.reservedDelay)
	}
	r.congestion.adjustCongestionWindow(got, inUse, max(r.Parallel, 1))
	r.pauseFor(r.congestion.pageDelay())
}

func (r *scanRun) scheduleRetry(got pageResponse) error {
	failures := r.failures[got.segment]
	r.pauseFor(backoff.ExponentialDelay(minBackoff, maxBackoff, failures))
	if failures >= r.Retries || errors.Is(got.err, store.ErrMisconfigured) {
		return &PageError{Segment: got.segment, Err: got.err}
	}
	if r.OnRetry != nil {
		r.OnRetry(got.err)
	}
	r.failures[got.segment]++
	r.idleSegments = append(r.idleSegments, got.segment)
	return nil
}

func (s *Scanner) pauseFor(d time.Duration) {
	if until := time.Now().Add(d); until.After(s.pausedUntil) {
		s.pausedUntil = until
	}
}
