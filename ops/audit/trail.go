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
	"github.com/claimonce/claimonce/internal/guard"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/setting"
)

// A Trail appends observations to a sink. It is safe for concurrent use. It runs one goroutine until [Trail.Close], and
// a second one during each call to the sink.
//
// Invariants:
//   - The sink gets the entries in the order of their IDs, and never two calls at a time.
//   - A sink cannot stop a worker: [Trail.Observe] drops an entry before it waits longer than 10 ms.
//   - Each dropped entry is counted. Until the trail ends, an [EventDropped] entry also marks its place.
type Trail struct {
	sink   Sink
	cfg    Config
	timing timing
	q      *queue

	appended, failures, rejected atomic.Int64

	hurry     chan struct{} // Flush uses it to end the wait for a full batch
	closing   chan struct{} // closed when Close begins
	expired   chan struct{} // closed when Close has timed out
	done      chan struct{} // closed when nothing is appended any more
	closeOnce sync.Once
	giveUp    sync.Once

	logged lastReport // only the trail's goroutine uses it
}

// New starts a trail. The error names all settings that are wrong.
func New(sink Sink, cfg Config) (*Trail, error) { return newTrail(sink, cfg, timing{}) }

func newTrail(sink Sink, cfg Config, times timing) (*Trail, error) {
	cfg = cfg.withDefaults()
	var p setting.Problems
	p.If(sink == nil, "the sink is nil: use Log, JSONLines, OpenFile or package ops/audit/dynamo")
	p.If(cfg.Buffer < 0, "Buffer is %d; it must be positive (0 means the default)", cfg.Buffer)
	if err := errors.Join(p...); err != nil {
		return nil, fmt.Errorf("audit: the trail cannot be built: %w", err)
	}
	t := &Trail{
		sink: sink, cfg: cfg, timing: times.withDefaults(), q: newQueue(rand.Text(), cfg.Buffer),
		hurry:   make(chan struct{}, 1),
		closing: make(chan struct{}), expired: make(chan struct{}), done: make(chan struct{}),
	}
	go t.run()
	return t, nil
}

// Observe is the callback for [dedupe.Config.Observe]. It returns at once if the buffer has room, and otherwise within
// 10 ms, whatever the sink does. It ignores the context, so a stopping worker's outcomes still get entries.
func (t *Trail) Observe(_ context.Context, o dedupe.Observation) {
	if !t.cfg.Everything && !matters(o) {
		return
	}
	e := EntryOf(o)
	if t.cfg.Details {
		e.Key = o.Key.ID
		e.Labels = maps.Clone(o.Labels)
		e.Failure = bounded(o.Failure)
	}
	ok, room := t.q.push(e)
	if ok {
		return
	}
	waited := false
	if room != nil {
		if ok, waited = t.pushWithin(e, room); ok {
			return
		}
	}
	t.q.drop(time.Now(), waited)
}

// pushWithin waits for room. Another caller may take the room first.
func (t *Trail) pushWithin(e Entry, room <-chan struct{}) (ok, waited bool) {
	limit := time.NewTimer(t.timing.Wait)
	defer limit.Stop()
	for room != nil {
		select {
		case <-room:
			if ok, room = t.q.push(e); ok {
				return true, false
			}
		case <-limit.C:
			ok, _ = t.q.push(e)
			return ok, !ok
		}
	}
	return false, false
}

// flushPoll is short, because a function on AWS Lambda pays for the time that Flush waits.
const flushPoll = 2 * time.Millisecond

// Flush waits until no entry is buffered, or until ctx ends. Its error then says how many are left.
// Call it before the process is frozen, as on AWS Lambda. The trail stays open.
func (t *Trail) Flush(ctx context.Context) error {
	for {
		left := t.Counts().Waiting
		switch {
		case left == 0:
			return nil
		case ctx.Err() != nil || t.hasExpired():
			return fmt.Errorf("audit: %d entries are not appended yet", left)
		}
		select {
		case t.hurry <- struct{}{}:
		default:
		}
		retry.Sleep(ctx, flushPoll)
	}
}

// Close appends the buffered entries and ends the trail. Later observations are dropped and counted. Close waits until
// ctx ends, or for 10 s if ctx has no deadline. Its error then says how many entries were not appended.
// It is safe to call again.
//
// Close the sink yourself afterwards. If Close failed, a sink that ignores its context may still be running.
func (t *Trail) Close(ctx context.Context) error {
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, t.timing.AppendTimeout)
		defer cancel()
	}
	t.closeOnce.Do(func() {
		t.q.close()
		close(t.closing)
	})
	select {
	case <-t.done:
	case <-ctx.Done():
	}
	t.giveUp.Do(func() { close(t.expired) })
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
	Dropped  int64 // entries that found no room, or came after Close
	Rejected int64 // entries that the sink can never take: see ErrRejected
	Failures int64 // calls of the sink that failed
	Waiting  int   // entries in the buffer or on their way to the sink
}

// Counts may be called at any time, also after Close.
func (t *Trail) Counts() Counts {
	waiting, dropped := t.q.count()
	return Counts{
		Appended: t.appended.Load(), Dropped: dropped, Rejected: t.rejected.Load(),
		Failures: t.failures.Load(), Waiting: waiting,
	}
}

// Config holds the settings of a [Trail]. A zero field means its default.
type Config struct {
	// Buffer is how many entries can wait for a slow sink. Raise it if [Trail.Counts] shows dropped entries.
	// Default: 1,024. Most entries take less than 1 KiB of memory.
	Buffer int
	// Details lets the console show raw keys, labels and the texts of handlers' errors. Set it only if the trail may
	// hold personal data, because it outlives the records. [dedupe.Config].HideErrors still hides the texts.
	Details bool
	// Everything adds renewals, step starts and answered duplicates. Set it if you must account for each delivery.
	// Default: only state changes, operators' decisions and incidents.
	Everything bool

	// Logger gets warnings about dropped entries and a failing sink. Default: [slog.Default].
	// It gets at most one a minute, while [Trail.Counts] shows them at once.
	Logger *slog.Logger
}

const defaultBuffer = 1024

func (c Config) withDefaults() Config {
	c.Buffer = cmp.Or(c.Buffer, defaultBuffer)
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	return c
}

// timing is the same for all trails, except in tests.
type timing struct {
	Batch                  int           // the most entries in one call to the sink
	Wait                   time.Duration // how long Observe may block while the buffer is full
	Linger                 time.Duration // how long the first entry of a batch waits for others
	AppendTimeout          time.Duration // of each call to the sink; no other call starts until that one returns
	MinBackoff, MaxBackoff time.Duration // after a failed call
}

func (t timing) withDefaults() timing {
	return timing{
		Batch: cmp.Or(t.Batch, 100), Wait: cmp.Or(t.Wait, 10*time.Millisecond),
		Linger: cmp.Or(t.Linger, 100*time.Millisecond), AppendTimeout: cmp.Or(t.AppendTimeout, 10*time.Second),
		MinBackoff: cmp.Or(t.MinBackoff, 100*time.Millisecond), MaxBackoff: cmp.Or(t.MaxBackoff, 30*time.Second),
	}
}

// logEvery is the shortest time between two log lines about dropped entries or sink failures.
const logEvery = time.Minute

// run is the one goroutine that appends.
func (t *Trail) run() {
	defer close(t.done)
	defer t.reportRest()
	defer t.q.end()
	for {
		closing := false
		select {
		case <-t.q.filled:
			t.gather()
		case <-t.closing:
			closing = true
		}
		for batch := t.q.take(t.timing.Batch); len(batch) > 0; batch = t.q.take(t.timing.Batch) {
			if !t.deliver(batch) {
				return
			}
		}
		t.report(nil)
		if closing {
			return
		}
	}
}

// gather lets a batch fill for a while.
func (t *Trail) gather() {
	linger := time.NewTimer(t.timing.Linger)
	defer linger.Stop()
	for {
		if n, _ := t.q.count(); n >= t.timing.Batch {
			return
		}
		select {
		case <-t.q.filled:
		case <-t.hurry:
			return
		case <-linger.C:
			return
		case <-t.closing:
			return
		}
	}
}

// deliver appends a batch, however long that takes. It returns false if Close has timed out.
func (t *Trail) deliver(batch []Entry) bool {
	size := len(batch)
	pauses := 0 // since the last success
	for len(batch) > 0 {
		if t.hasExpired() {
			return false
		}
		part := batch[:min(size, len(batch))]
		err := t.call(part)
		if err == nil {
			t.appended.Add(int64(len(part)))
			t.q.finish(len(part))
			batch = batch[len(part):]
			pauses = 0
			continue
		}
		t.failures.Add(1)
		t.report(err)
		switch rejected := errors.Is(err, ErrRejected); {
		case rejected && len(part) > 1:
			size = 1 // Find the entry that is at fault.
		case rejected && part[0].Event != EventDropped:
			t.rejected.Add(1)
			e := part[0]
			part[0] = Entry{ID: e.ID, Time: e.Time, Event: EventDropped, Dropped: 1, DroppedSince: e.Time}
		default: // A sink that rejects even the marker is down.
			if !t.sleep(retry.Doubled(t.timing.MinBackoff, t.timing.MaxBackoff, pauses)) {
				return false
			}
			pauses++
		}
	}
	return true
}

// hasExpired reports whether Close has timed out. Appends must then stop, so that its count stays true.
func (t *Trail) hasExpired() bool {
	select {
	case <-t.expired:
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
	case <-t.expired:
		return false
	}
}

var errEnded = errors.New("the sink ended its goroutine")

// call calls the sink in its own goroutine, so that a hang can be reported and runtime.Goexit does no harm.
func (t *Trail) call(entries []Entry) error {
	ctx, cancel := context.WithTimeout(context.Background(), t.timing.AppendTimeout)
	defer cancel()
	done := make(chan error, 1)
	go func() {
		err := errEnded
		defer func() {
			if v := recover(); v != nil {
				err = fmt.Errorf("the sink panicked: %s", guard.Text(v))
			}
			done <- err
		}()
		err = t.sink.Append(ctx, entries)
	}()
	late, expired := ctx.Done(), t.expired
	every := time.NewTicker(logEvery)
	defer every.Stop()
	for {
		select {
		case err := <-done:
			return err
		case <-late:
			late = nil
			t.report(fmt.Errorf("the sink has not answered within %v", t.timing.AppendTimeout))
		case <-every.C:
			t.report(errors.New("the sink does not answer"))
		case <-expired:
			expired = nil
			cancel()
		}
	}
}

// lastReport holds the counts of the last log line.
type lastReport struct {
	at       time.Time
	dropped  int64
	failures int64
}

// report logs the drops and failures since the last report, at most once per logEvery.
func (t *Trail) report(err error) {
	c := t.Counts()
	due := t.logged.at.IsZero() || time.Since(t.logged.at) >= logEvery
	if due && (err != nil || c.Dropped != t.logged.dropped) {
		t.warn(c, err)
	}
}

// reportRest is the final report. It ignores logEvery.
func (t *Trail) reportRest() {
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
	t.logged = lastReport{time.Now(), c.Dropped, c.Failures}
	defer func() { _ = recover() }() // A panicking logger must not end the worker.
	t.cfg.Logger.Warn("audit trail falls behind or has gaps", args...)
}
