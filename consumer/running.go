package consumer

import (
	"sync"
	"time"
)

// runningKeys catches duplicates that the worker's lanes miss, because they came in different groups.
type runningKeys struct {
	mu    sync.Mutex
	since map[string]time.Time
}

// enter fails if the key is running already, and then says since when.
func (k *runningKeys) enter(id string) (since time.Time, ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if since, busy := k.since[id]; busy {
		return since, false
	}
	k.since[id] = time.Now()
	return since, true
}

func (k *runningKeys) leave(id string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	delete(k.since, id)
}
