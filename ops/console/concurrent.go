package console

import "sync"

// concurrentReads lets a page read maxRows records within readTimeout, even from a store on another continent.
const concurrentReads = 16

// readConcurrently calls read for each item and returns the results in order.
func readConcurrently[T, R any](items []T, read func(T) R) []R {
	results := make([]R, len(items))
	var wg sync.WaitGroup
	for reader := range min(concurrentReads, len(items)) {
		wg.Go(func() {
			for i := reader; i < len(items); i += concurrentReads {
				results[i] = read(items[i])
			}
		})
	}
	wg.Wait()
	return results
}
