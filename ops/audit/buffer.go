package audit

import (
	"fmt"
	"sync"
	"time"
)

// entryBuffer queues audit entries between the workers, which call [Trail.Observe], and the one goroutine that writes
// them to the sink. A slow sink must not block the workers, so entries that don't fit are dropped. A marker entry then
// tells readers how many are missing.
//
// It uses a slice and a mutex rather than a channel, because the marker must be inserted exactly where the dropped
// entries would have been.
type entryBuffer struct {
	idPrefix string // random prefix shared by all of the trail's entry IDs
	limit    int

	mu         sync.Mutex
	entries    []Entry
	nextSeq    uint64 // sequence number for the next entry ID
	dropMarker Entry  // the pending marker, if Dropped > 0
	dropped    int64  // total number of entries dropped
	inFlight   int    // entries taken from the buffer but not yet stored by the sink
	stalled    bool   // a caller has timed out waiting for space since the last takeBatch
	closed     bool   // if true, tryPush rejects new entries
	writerDone bool   // the writer goroutine has exited

	notEmpty chan struct{} // signals the writer that entries may be available
	notFull  chan struct{} // closed and replaced whenever takeBatch frees up space
}

func newEntryBuffer(prefix string, limit int) *entryBuffer {
	return &entryBuffer{idPrefix: prefix, limit: limit, notEmpty: make(chan struct{}, 1), notFull: make(chan struct{})}
}

// tryPush adds an entry if it fits. Otherwise it returns a channel to wait on, or nil if waiting cannot help.
func (b *entryBuffer) tryPush(e Entry) (ok bool, notFull <-chan struct{}) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.closed:
		return false, nil
	case len(b.entries) < b.limit:
		b.addDropMarker()
		b.add(e)
		b.wakeWriter()
		return true, nil
	case b.stalled:
		return false, nil
	}
	return false, b.notFull
}

// recordDrop counts an entry that did not fit.
func (b *entryBuffer) recordDrop(at time.Time, waited bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.dropped++
	if b.writerDone { // The writer has exited, so a marker would never be written.
		return
	}
	at = at.Round(0).UTC()
	if b.dropMarker.Dropped == 0 {
		b.dropMarker = Entry{Event: EventDropped, DroppedSince: at}
	}
	b.dropMarker.Dropped++
	b.dropMarker.Time = at
	b.stalled = b.stalled || waited && len(b.entries) >= b.limit
	b.wakeWriter()
}

// addDropMarker appends the pending drop marker, if any. The marker may push the buffer over its limit, but the excess
// is bounded because there is at most one marker between any two entries.
func (b *entryBuffer) addDropMarker() {
	if b.dropMarker.Dropped > 0 {
		b.add(b.dropMarker)
		b.dropMarker = Entry{}
	}
}

func (b *entryBuffer) add(e Entry) {
	e.ID = fmt.Sprintf("%s-%012d", b.idPrefix, b.nextSeq)
	b.nextSeq++
	b.entries = append(b.entries, e)
}

func (b *entryBuffer) wakeWriter() {
	select {
	case b.notEmpty <- struct{}{}:
	default:
	}
}

// takeBatch removes and returns up to n entries, and wakes any callers waiting for space.
func (b *entryBuffer) takeBatch(n int) []Entry {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.entries) == 0 {
		b.addDropMarker() // Flush any pending marker without waiting for the next push.
	}
	n = min(n, len(b.entries))
	batch := append([]Entry(nil), b.entries[:n]...)
	rest := copy(b.entries, b.entries[n:])
	clear(b.entries[rest:])
	b.entries = b.entries[:rest]
	b.inFlight += n
	b.writerDone = b.writerDone || b.closed && n == 0
	if n > 0 {
		b.stalled = false
		close(b.notFull)
		b.notFull = make(chan struct{})
	}
	return batch
}

// markWriterDone records that the writer goroutine has exited, possibly leaving entries in the buffer.
func (b *entryBuffer) markWriterDone() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.writerDone = true
}

// markEntriesDone records that the sink has stored n of the in-flight entries.
func (b *entryBuffer) markEntriesDone(n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.inFlight -= n
}

// pendingAndDroppedCounts returns how many entries are buffered or being appended, including a pending marker,
// and how many were dropped.
func (b *entryBuffer) pendingAndDroppedCounts() (waiting int, dropped int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	waiting = len(b.entries) + b.inFlight
	if len(b.entries) == 0 && b.dropMarker.Dropped > 0 {
		waiting++
	}
	return waiting, b.dropped
}

// close makes tryPush reject new entries and wakes any callers waiting for space.
func (b *entryBuffer) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.closed = true
	close(b.notFull)
	b.notFull = make(chan struct{})
}
