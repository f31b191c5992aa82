package console

import "sync"

const maxCacheEntries = 1000

// boundedCache is a map that evicts its oldest entry when it exceeds maxCacheEntries. The console uses it to keep
// recent records and reports between requests without unbounded memory growth. It is safe for concurrent use.
type boundedCache[V any] struct {
	mu     sync.Mutex
	values map[string]V
	order  []string
}

func (c *boundedCache[V]) put(id string, value V) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.values == nil {
		c.values = map[string]V{}
	}
	if _, ok := c.values[id]; !ok {
		c.order = append(c.order, id)
	}
	c.values[id] = value
	if len(c.order) > maxCacheEntries {
		delete(c.values, c.order[0])
		c.order = c.order[1:]
	}
}

func (c *boundedCache[V]) get(id string) (V, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	value, ok := c.values[id]
	return value, ok
}
