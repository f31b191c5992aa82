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
	"github.com/claimonce/claimonce/internal/stdext/backoff"
	"github.com/claimonce/claimonce/internal/stdext/configcheck"
	"github.com/claimonce/claimonce/internal/stdext/safecall"
)

// A Trail is an audit log. It turns transitions, such as the claim or the completion of an operation, into entries, and
// appends them to a [Sink] in batches, in the background. It is safe for concurrent use. It runs one goroutine until
// [Trail.Close], and a second one during each call to the sink.
//
// Invariants:
//   - The sink gets the entries in the order of their IDs, and never two calls at a time.
//   - A sink cannot stop a worker: [Trail.Observe] drops an entry before it waits longer than 10 ms.
//   - Each dropped entry is counted. Until the trail ends, an [EventDropped] entry also marks its place.
type Trail struct {
	sink   Sink
	cfg    Config
	tuning batchSettings
	buffer *entryBuffer

	appended, failures, rejected atomic.Int64

	flushNow      chan struct{} // Flush uses it to end the wait for a full batch
	closing       chan struct{} // closed when Close begins
	closeTimedOut chan struct{} // closed when Close has timed out
	done          chan struct{} // closed when nothing is appended any more
	closeOnce     sync.Once
	timeoutOnce   sync.Once

	logged lastLoggedCounts // only the trail's goroutine uses it
}

// New starts a trail. The error names all settings that are wrong.
func New(sink Sink, cfg Config) (*Trail, error) { return newTrail(sink, cfg, batchSettings{}) }

func newTrail(sink Sink, cfg Config, times batchSettings) (*Trail, error) {
	cfg = cfg.withDefaults()
	var p configcheck.Problems
	p.AddIf(sink == nil, "the sink is nil: use Log, JSONLines, OpenFile or package ops/audit/dynamoaudit")
	p.AddIf(cfg.BufferSize < 0, "BufferSize is %d; it must be positive (0 means the default)", cfg.BufferSize)
	if err := errors.Join(p...); err != nil {
		return nil, fmt.Errorf("audit: the trail cannot be built: %w", err)
	}
	t := &Trail{
		sink: sink, cfg: cfg, tuning: times.withDefaults(), buffer: newEntryBuffer(rand.Text(), cfg.BufferSize),
		flushNow: make(chan struct{}, 1),
		closing:  make(chan struct{}), closeTimedOut: make(chan struct{}), done: make(chan struct{}),
	}
	go t.runAppendLoop()
	return t, nil
}

// Observe is the callback for [dedupe.Config.Observe]. It returns at once if the buffer has free space, and otherwise
// within 10 ms, whatever the sink does. It ignores the context, so a stopping worker's outcomes still get entries.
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
	ok, room := t.buffer.tryPush(e)
	if ok {
		return
	}
	waited := false
	if room != nil {
		if ok, waited = t.pushWithTimeout(e, room); ok {
			return
		}
	}
	t.buffer.recordDrop(time.Now(), waited)
}

// pushWithTimeout waits for free space. Another caller may take the free space first.
func (t *Trail) pushWithTimeout(e Entry, room <-chan struct{}) (ok, waited bool) {
	limit := time.NewTimer(t.tuning.EnqueueTimeout)
	defer limit.Stop()
	for room != nil {
		select {
		case <-room:
			if ok, room = t.buffer.tryPush(e); ok {
				return true, false
			}
		case <-limit.C:
			ok, _ = t.buffer.tryPush(e)
			return ok, !ok
		}
	}
	return false, false
}

// flushPollInterval is short, because a function on AWS Lambda pays for the time that Flush waits.
const flushPollInterval = 2 * time.Millisecond

// Flush waits until no entry is buffered, or until ctx ends. Its error then says how many are left.
// Call it before the process is frozen, as on AWS Lambda. The trail stays open.
func (t *Trail) Flush(ctx context.Context) error {
	for {
		left := t.Counts().Waiting
		switch {
		case left == 0:
			return nil
		case ctx.Err() != nil || t.hasCloseTimedOut():
			return fmt.Errorf("audit: %d entries are not appended yet", left)
		}
		select {
		case t.flushNow <- struct{}{}:
		default:
		}
		backoff.Sleep(ctx, flushPollInterval)
	}
}

// Close appends the buffered entries and ends the trail. Later transitions are dropped and counted. Close waits until
// ctx ends, or for 10 s if ctx has no deadline. Its error then says how many entries were not appended.
// It is safe to call again.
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
	t.timeoutOnce.Do(func() { close(t.closeTimedOut) })
	left := t.Counts().Waiting
	if left == 0 {
		return nil
	}
	err := fmt.Errorf("audit: %d entries were not appended", left)
	if cause := context.Cause(ctx); cause != nil {
		err = fmt.Errorf("%w: %w", err, cause)
	}
	return err
}

// Counts are a trail's totals since its start.
type Counts struct {
	Appended int64 // entries that the sink has stored, including markers
	Dropped  int64 // entries that did not fit, or came after Close
	Rejected int64 // entries that the sink can never take: see ErrRejected
	Failures int64 // calls of the sink that failed
	Waiting  int   // entries in the buffer or on their way to the sink
}

// Counts may be called at any time, also after Close.
func (t *Trail) Counts() Counts {
	waiting, dropped := t.buffer.pendingAndDroppedCounts()
	return Counts{
		Appended: t.appended.Load(), Dropped: dropped, Rejected: t.rejected.Load(),
		Failures: t.failures.Load(), Waiting: waiting,
	}
}

// Config holds the settings of a [Trail]. A zero field means its default.
type Config struct {
	// BufferSize is how many entries can wait for a slow sink. Raise it if [Trail.Counts] shows dropped entries.
	// Default: 1,024. Most entries take less than 1 KiB of memory.
	BufferSize int
	// IncludeDetails lets the console show raw keys, labels and the texts of handlers' errors. Set it only if the trail
	// may hold personal data, because it outlives the records. [dedupe.Config].RedactErrors still hides the texts.
	// Default: false.
	IncludeDetails bool
	// AllEvents adds renewals, step starts and skipped duplicates. Set it if you must account for each delivery.
	// Default: only state changes, operators' decisions and incidents.
	AllEvents bool

	// Logger gets warnings about dropped entries and a failing sink. Default: [slog.Default].
	// It gets at most one a minute, while [Trail.Counts] shows them at once.
	Logger *slog.Logger
}

const defaultBufferSize = 1024

func (c Config) withDefaults() Config {
	c.BufferSize = cmp.Or(c.BufferSize, defaultBufferSize)
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	return c
}

// batchSettings holds the batch size and the timeouts for appending. Only tests change them.
type batchSettings struct {
	BatchSize              int           // the most entries in one call to the sink
	EnqueueTimeout         time.Duration // how long Observe may block while the buffer is full
	Linger                 time.Duration // how long the first entry of a batch waits for others
	AppendTimeout          time.Duration // of each call to the sink; no other call starts until that one returns
	MinBackoff, MaxBackoff time.Duration // after a failed call
}

func (s batchSettings) withDefaults() batchSettings {
	return batchSettings{
		BatchSize: cmp.Or(s.BatchSize, 100), EnqueueTimeout: cmp.Or(s.EnqueueTimeout, 10*time.Millisecond),
		Linger: cmp.Or(s.Linger, 100*time.Millisecond), AppendTimeout: cmp.Or(s.AppendTimeout, 10*time.Second),
		MinBackoff: cmp.Or(s.MinBackoff, 100*time.Millisecond), MaxBackoff: cmp.Or(s.MaxBackoff, 30*time.Second),
	}
}

// logInterval is the shortest time between two log lines about dropped entries or sink failures.
const logInterval = time.Minute

// runAppendLoop is the one goroutine that appends.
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

// waitForBatch lets a batch fill for a while.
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

// appendWithRetry appends a batch, however long that takes. An entry that the sink rejects permanently is replaced by
// an [EventDropped] marker, or it would block all later ones. It returns false if Close has timed out.
func (t *Trail) appendWithRetry(batch []Entry) bool {
	size := len(batch)
	pauses := 0 // since the last success
	for len(batch) > 0 {
		if t.hasCloseTimedOut() {
			return false
		}
		part := batch[:min(size, len(batch))]
		err := t.callSink(part)
		if err == nil {
			t.appended.Add(int64(len(part)))
			t.buffer.markEntriesDone(len(part))
			batch = batch[len(part):]
			pauses = 0
			continue
		}
		t.failures.Add(1)
		t.logDropsAndFailures(err)
		switch rejected := errors.Is(err, ErrRejected); {
		case rejected && len(part) > 1:
			size = 1 // Find the entry that is at fault.
		case rejected && part[0].Event != EventDropped:
			t.rejected.Add(1)
			e := part[0]
			part[0] = Entry{ID: e.ID, Time: e.Time, Event: EventDropped, Dropped: 1, DroppedSince: e.Time}
		default: // A sink that rejects even the marker is down.
			if !t.sleep(backoff.ExponentialDelay(t.tuning.MinBackoff, t.tuning.MaxBackoff, pauses)) {
				return false
			}
			pauses++
		}
	}
	return true
}

// hasCloseTimedOut reports whether Close has timed out. Appends must then stop, so that its count stays true.
func (t *Trail) hasCloseTimedOut() bool {
	select {
	case <-t.closeTimedOut:
		return true
	default:
		return false
	}
}

func (t *Trail) sleep(d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-t.closeTimedOut:
		return false
	}
}

var errSinkGoexit = errors.New("the sink ended its goroutine")

// callSink calls the sink in its own goroutine, so that a hang can be reported and runtime.Goexit does no harm.
func (t *Trail) callSink(entries []Entry) error {
	ctx, cancel := context.WithTimeout(context.Background(), t.tuning.AppendTimeout)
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
	late, expired := ctx.Done(), t.closeTimedOut
	every := time.NewTicker(logInterval)
	defer every.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-late:
			late = nil
			t.logDropsAndFailures(fmt.Errorf("the sink has not responded within %v", t.tuning.AppendTimeout))
		case <-every.C:
			t.logDropsAndFailures(errors.New("the sink does not respond"))
		case <-expired:
			expired = nil
			cancel()
		}
	}
}

// lastLoggedCounts holds the counts of the last log line.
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

// logFinalProblems is the final report. It ignores logInterval.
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
	defer func() { _ = recover() }() // A panicking logger must not end the worker.
	t.cfg.Logger.Warn("audit trail falls behind or has gaps", args...)
}
