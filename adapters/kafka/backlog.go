package kafka

// hasBacklog reports whether a record of this worker's partitions waits behind another, or cannot be fetched for lack
// of memory. Other workers answer for their own partitions.
func (s *Source) hasBacklog() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range s.partitions {
		if p.paused {
			return true
		}
		for _, l := range p.lanes {
			if len(l.queue) > 1 {
				return true
			}
		}
	}
	return false
}
