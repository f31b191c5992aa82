package consumer

import (
	"fmt"
	"time"

	"github.com/claimonce/claimonce/queue"
)

var errVisibilityEnded = fmt.Errorf("%w: its visibility timeout ended before its handler started", queue.ErrNotHeld)

// hidden notes that the broker hid the message at the given time, for three times the extension interval.
// The last tenth is not trusted, because the broker's answer took time to arrive.
func (h *held) hidden(at time.Time, every time.Duration) {
	h.startWithin.Store(int64(at.Sub(h.received) + every/10*27))
}

// overdue reports whether the handler may no longer start. No lease protects a message that has not started: once it
// is visible, another worker may finish it and the later messages of its group.
func (h *held) overdue() bool {
	within := time.Duration(h.startWithin.Load())
	return within > 0 && !h.started.Load() && time.Since(h.received) >= within
}
