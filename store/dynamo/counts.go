package dynamo

// Batches counts the batched write calls and the records in them since the store was created. Both are zero if every
// write is its own call. It is safe for concurrent use.
func (s *Store) Batches() (calls, writes int64) {
	if s.writes == nil {
		return 0, 0
	}
	s.writes.mu.Lock()
	defer s.writes.mu.Unlock()
	return s.writes.made, s.writes.sent
}
