package audit

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/std/configcheck"
	"github.com/claimonce/claimonce/internal/std/safecall"
)

// A Trail is an audit log. It turns transitions, such as the claim or the completion of an operation, into entries, and
// appends them to a [Sink] in batches, in the background. It is safe for concurrent use. It runs one goroutine until
// [Trail.Close], and a second one during each call to the sink.
//
// Invariants:
//   - The sink receives entries in ID order and is never called concurrently.
//   - A sink cannot stall a worker: [Trail.Observe] drops an entry rather than wait longer than 10 ms.
//   - Each dropped entry is counted. Until the trail is closed, an [EventDropped] entry also marks its place.
type Trail struct {
	sink   Sink
	cfg    Config
	tuning batchSettings
	buffer *entryBuffer

	appended, failures, rejected atomic.Int64

	flushNow  chan struct{} // signaled by Flush to stop waiting for a full batch
	closing   chan struct{} // closed when Close begins
	done      chan struct{} // closed when the append loop exits
	closeOnce sync.Once

	// appendCtx is canceled when Close stops waiting. Appending must then stop, so that the number of unwritten entries
	// that Close reports remains accurate.
	appendCtx     context.Context //nolint:containedctx // It is tied to the trail's lifetime.
	stopAppending context.CancelFunc

	logged lastLoggedCounts // accessed only by the trail's goroutine
}

// New starts a trail. If the configuration is invalid, the error lists every problem.
func New(sink Sink, cfg Config) (*Trail, error) { return newTrail(sink, cfg, batchSettings{}) }

func newTrail(sink Sink, cfg Config, tuning batchSettings) (*Trail, error) {
	cfg = cfg.withDefaults()
	var p configcheck.Problems
	p.AddIf(sink == nil, "the sink is nil: use Log, JSONLines, OpenFile or package ops/audit/dynamoaudit")
	p.AddIf(cfg.BufferSize < 0, "BufferSize is %d; it must be positive (0 means the default)", cfg.BufferSize)
	if err := errors.Join(p...); err != nil {
		return nil, fmt.Errorf("audit: cannot create the trail: %w", err)
	}
	t := &Trail{
		sink: sink, cfg: cfg, tuning: tuning.withDefaults(), buffer: newEntryBuffer(rand.Text(), cfg.BufferSize),
		flushNow: make(chan struct{}, 1),
		closing:  make(chan struct{}), done: make(chan struct{}),
	}
	t.appendCtx, t.stopAppending = context.WithCancel(context.Background())
	go t.runAppendLoop()
	return t, nil
}

// Observe is the callback for [dedupe.Config.Observe]. It returns immediately if the buffer has space, and otherwise
// within 10 ms, however slow the sink is. It ignores the context so that outcomes are still recorded while a worker
// shuts down.
func (t *Trail) Observe(_ context.Context, transition dedupe.Transition) {
	if !t.cfg.AllEvents && !isRecordedByDefault(transition) {
		return
	}
	e := EntryOf(transition)
	if t.cfg.IncludeDetails {
		e.Key = transition.Key.ID
		e.Labels = maps.Clone(transition.Labels)
		e.Failure = truncateText(transition.Failure)
	}
	ok, notFull := t.buffer.tryPush(e)
	if ok {
		return
	}
	waited := false
	if notFull != nil {
		if ok, waited = t.pushWithTimeout(e, notFull); ok {
			return
		}
	}
	t.buffer.recordDrop(time.Now(), waited)
}

// pushWithTimeout waits up to EnqueueTimeout for buffer space and pushes e. It loops because another caller may take
// the space first.
func (t *Trail) pushWithTimeout(e Entry, notFull <-chan struct{}) (ok, waited bool) {
	timer := time.NewTimer(t.tuning.EnqueueTimeout)
	defer timer.Stop()
	for notFull != nil {
		select {
		case <-notFull:
			if ok, notFull = t.buffer.tryPush(e); ok {
				return true, false
			}
		case <-timer.C:
			ok, _ = t.buffer.tryPush(e)
			return ok, !ok
		}
	}
	return false, false
}

// flushPollInterval is short because AWS Lambda bills for the time spent waiting in Flush.
const flushPollInterval = 2 * time.Millisecond

// Flush waits until all buffered entries have been appended. If ctx is done first, the error reports how many remain.
// Call Flush before the process is frozen, as happens on AWS Lambda. The trail stays open.
func (t *Trail) Flush(ctx context.Context) error {
	for {
		pending := t.Counts().Waiting
		switch {
		case pending == 0:
			return nil
		case ctx.Err() != nil || t.appendCtx.Err() != nil:
			return fmt.Errorf("audit: %d entries have not been appended yet", pending)
		}
		select {
		case t.flushNow <- struct{}{}:
		default:
		}
		backoff.Sleep(ctx, flushPollInterval)
	}
}

// Close appends the buffered entries and shuts down the trail. Later transitions are dropped and counted. Close gives
// up when ctx is done, or after 10 s if ctx has no deadline, and its error then reports how many entries were not
// appended. It is safe to call Close more than once.
//
// Close the sink yourself afterwards. If Close failed, a sink that ignores its context may still be running.
func (t *Trail) Close(ctx context.Context) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, t.tuning.AppendTimeout)
		defer cancel()
	}
	t.closeOnce.Do(func() {
		t.buffer.close()
		close(t.closing)
	})
	select {
	case <-t.done:
	case <-ctx.Done():
	}
	t.stopAppending()
	pending := t.Counts().Waiting
	if pending == 0 {
		return nil
	}
	err := fmt.Errorf("audit: %d entries were not appended", pending)
	if cause := context.Cause(ctx); cause != nil {
		err = fmt.Errorf("%w: %w", err, cause)
	}
	return err
}

// Counts holds a trail's totals since it was created.
type Counts struct {
	Appended int64 // entries that the sink has stored, including markers
	Dropped  int64 // entries that did not fit in the buffer or arrived after Close
	Rejected int64 // entries that the sink rejected permanently; see ErrRejected
	Failures int64 // failed calls to the sink
	Waiting  int   // entries in the buffer or on their way to the sink
}

// Counts returns the trail's current totals. It may be called at any time, even after Close.
func (t *Trail) Counts() Counts {
	waiting, dropped := t.buffer.pendingAndDroppedCounts()
	return Counts{
		Appended: t.appended.Load(), Dropped: dropped, Rejected: t.rejected.Load(),
		Failures: t.failures.Load(), Waiting: waiting,
	}
}

// Config holds the settings of a [Trail]. Fields left at zero use their defaults.
type Config struct {
	// BufferSize is the maximum number of entries to buffer when the sink is slow. Raise it if [Trail.Counts] shows
	// dropped entries. Most entries take less than 1 KiB of memory.
	//
	// The default is 1,024.
	BufferSize int
	// IncludeDetails lets the console show raw keys, labels and handler error messages. Set it only if you are allowed
	// to keep personal data in the trail, which outlives the records. [dedupe.Config].RedactErrors still hides the
	// error messages.
	//
	// The default is false.
	IncludeDetails bool
	// AllEvents also records lease renewals, step starts and skipped duplicates. Set it if you need to account for
	// every delivery.
	//
	// By default the trail has only state changes, operators' decisions and incidents.
	AllEvents bool

	// Logger receives warnings about dropped entries and sink failures, at most once a minute.
	//
	// The default is [slog.Default].
	Logger *slog.Logger
}

const defaultBufferSize = 1024

func (c Config) withDefaults() Config {
	c.BufferSize = cmp.Or(c.BufferSize, defaultBufferSize)
	c.Logger = cmp.Or(c.Logger, slog.Default())
	return c
}

// batchSettings holds the batch size and the timeouts for appending. Only tests change them.
type batchSettings struct {
	BatchSize              int           // maximum number of entries per call to the sink
	EnqueueTimeout         time.Duration // how long Observe may block while the buffer is full
	Linger                 time.Duration // how long the first entry of a batch waits for others
	AppendTimeout          time.Duration // timeout for each sink call; the next call still waits for it to return
	MinBackoff, MaxBackoff time.Duration // bounds on the retry delay after a failed call
}

func (s batchSettings) withDefaults() batchSettings {
	return batchSettings{
		BatchSize: cmp.Or(s.BatchSize, 100), EnqueueTimeout: cmp.Or(s.EnqueueTimeout, 10*time.Millisecond),
		Linger: cmp.Or(s.Linger, 100*time.Millisecond), AppendTimeout: cmp.Or(s.AppendTimeout, 10*time.Second),
		MinBackoff: cmp.Or(s.MinBackoff, 100*time.Millisecond), MaxBackoff: cmp.Or(s.MaxBackoff, 30*time.Second),
	}
}

// logInterval is the minimum time between log lines about dropped entries or sink failures.
const logInterval = time.Minute

// runAppendLoop moves entries from the buffer to the sink until the trail is closed. It is the only writer.
func (t *Trail) runAppendLoop() {
	defer close(t.done)
	defer t.logFinalProblems()
	defer t.buffer.markWriterDone()
	for {
		closing := false
		select {
		case <-t.buffer.notEmpty:
			t.waitForBatch()
		case <-t.closing:
			closing = true
		}
		size := t.tuning.BatchSize
		for batch := t.buffer.takeBatch(size); len(batch) > 0; batch = t.buffer.takeBatch(size) {
			if !t.appendWithRetry(batch) {
				return
			}
		}
		t.logDropsAndFailures(nil)
		if closing {
			return
		}
	}
}

// waitForBatch waits until a full batch is buffered, Linger elapses, or the trail is flushed or closed.
func (t *Trail) waitForBatch() {
	linger := time.NewTimer(t.tuning.Linger)
	defer linger.Stop()
	for {
		if n, _ := t.buffer.pendingAndDroppedCounts(); n >= t.tuning.BatchSize {
			return
		}
		select {
		case <-t.buffer.notEmpty:
		case <-t.flushNow:
			return
		case <-linger.C:
			return
		case <-t.closing:
			return
		}
	}
}

// appendWithRetry appends a batch, retrying until it succeeds. It returns false if Close times out first. An entry that
// the sink rejects permanently is replaced by an [EventDropped] marker so that it does not block later entries.
func (t *Trail) appendWithRetry(batch []Entry) bool {
	size := len(batch)
	retries := 0 // backoff delays since the last successful call
	for len(batch) > 0 {
		if t.appendCtx.Err() != nil {
			return false
		}
		part := batch[:min(size, len(batch))]
		err := t.callSink(part)
		if err == nil {
			t.appended.Add(int64(len(part)))
			t.buffer.markEntriesDone(len(part))
			batch = batch[len(part):]
			retries = 0
			continue
		}
		t.failures.Add(1)
		t.logDropsAndFailures(err)
		switch rejected := errors.Is(err, ErrRejected); {
		case rejected && len(part) > 1:
			size = 1 // Append one entry at a time to find the rejected one.
		case rejected && part[0].Event != EventDropped:
			t.rejected.Add(1)
			e := part[0]
			part[0] = Entry{ID: e.ID, Time: e.Time, Event: EventDropped, Dropped: 1, DroppedSince: e.Time}
		default: // The error is transient, or the sink rejects even the marker, so treat the sink as down.
			delay := backoff.ExponentialDelay(t.tuning.MinBackoff, t.tuning.MaxBackoff, retries)
			if !backoff.Sleep(t.appendCtx, delay) {
				return false
			}
			retries++
		}
	}
	return true
}

var errSinkGoexit = errors.New("the sink called runtime.Goexit")

// callSink calls the sink in its own goroutine, so that a hang can be reported and runtime.Goexit does no harm.
func (t *Trail) callSink(entries []Entry) error {
	ctx, cancel := context.WithTimeout(t.appendCtx, t.tuning.AppendTimeout)
	defer cancel()
	done := make(chan error, 1)
	go func() {
		err := errSinkGoexit
		defer func() {
			if v := recover(); v != nil {
				err = fmt.Errorf("the sink panicked: %s", safecall.PanicText(v))
			}
			done <- err
		}()
		err = t.sink.Append(ctx, entries)
	}()
	appendTimedOut := ctx.Done()
	ticker := time.NewTicker(logInterval)
	defer ticker.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-appendTimedOut:
			appendTimedOut = nil
			t.logDropsAndFailures(fmt.Errorf("the sink has not responded within %v", t.tuning.AppendTimeout))
		case <-ticker.C:
			t.logDropsAndFailures(errors.New("the sink is not responding"))
		}
	}
}

// lastLoggedCounts holds the time of the last warning and the totals at that time.
type lastLoggedCounts struct {
	at       time.Time
	dropped  int64
	failures int64
}

// logDropsAndFailures logs the drops and failures since the last report, at most once per logInterval.
func (t *Trail) logDropsAndFailures(err error) {
	c := t.Counts()
	due := t.logged.at.IsZero() || time.Since(t.logged.at) >= logInterval
	if due && (err != nil || c.Dropped != t.logged.dropped) {
		t.warn(c, err)
	}
}

// logFinalProblems logs any unreported drops and failures at shutdown, regardless of logInterval.
func (t *Trail) logFinalProblems() {
	if c := t.Counts(); c.Dropped != t.logged.dropped || c.Failures != t.logged.failures {
		t.warn(c, nil)
	}
}

func (t *Trail) warn(c Counts, err error) {
	args := []any{
		"dropped", c.Dropped - t.logged.dropped, "dropped_total", c.Dropped, "failures", c.Failures - t.logged.failures,
		"waiting", c.Waiting, "rejected_total", c.Rejected,
	}
	if err != nil {
		args = append(args, "err", err)
	}
	t.logged = lastLoggedCounts{time.Now(), c.Dropped, c.Failures}
	defer func() { _ = recover() }() // A panicking logger must not crash the worker.
	t.cfg.Logger.Warn("audit trail is falling behind or has gaps", args...)
}
