package sqs

// Batches returns how many calls deleted messages or changed their visibility, and how many messages they carried.
// It is safe for concurrent use.
func (s *Source) Batches() (calls, messages int64) {
	deleted, deletes := s.deletes.counted()
	hidden, hides := s.hides.counted()
	return deleted + hidden, deletes + hides
}
