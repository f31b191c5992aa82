package compare

import (
	"encoding/gob"
	"fmt"
	"io"
	"iter"
	"math"
	"os"
)

// spoolBufferSize is how many items a diskSpillList keeps in memory.
const spoolBufferSize = 20_000

// A diskSpillList is a list that spills to a temporary file, so that [Run] can scan a table that does not fit in
// memory. If the file cannot be created, as in a read-only container, the list stays in memory. Only T's exported
// fields are written to the file. The zero value is an empty list.
type diskSpillList[T any] struct {
	count   int
	buffer  []T
	file    *os.File
	encoder *gob.Encoder
	err     error // After an error, items may be missing.
}

func (s *diskSpillList[T]) add(item T) {
	s.count++
	s.buffer = append(s.buffer, item)
	if s.count == spoolBufferSize {
		s.createFile()
	}
	if s.file != nil && len(s.buffer) == spoolBufferSize {
		s.setError(s.encoder.Encode(s.buffer))
		s.buffer = s.buffer[:0]
	}
}

func (s *diskSpillList[T]) createFile() {
	file, err := os.CreateTemp("", "claimonce-compare-")
	if err != nil {
		return
	}
	// Unlink the file now so that a crash leaves no idempotency keys on disk. On Windows, where an open file can't be
	// removed, the close method removes it instead.
	_ = os.Remove(file.Name())
	s.file = file
	s.encoder = gob.NewEncoder(file)
}

func (s *diskSpillList[T]) setError(err error) {
	if err != nil && s.err == nil {
		s.err = fmt.Errorf("compare: cannot use temporary file; set TMPDIR to a directory with free space: %w", err)
	}
}

// all yields the items in order, with their indexes. Check err afterwards.
func (s *diskSpillList[T]) all() iter.Seq2[int, T] {
	return func(yield func(int, T) bool) {
		decoder := gob.NewDecoder(io.NewSectionReader(s.file, 0, math.MaxInt64))
		for i := 0; i < s.count && s.err == nil; {
			batch := s.buffer
			if i < s.count-len(s.buffer) {
				batch = nil
				s.setError(decoder.Decode(&batch))
			}
			for _, item := range batch {
				if s.err != nil || !yield(i, item) {
					return
				}
				i++
			}
		}
	}
}

func (s *diskSpillList[T]) close() {
	if s.file != nil {
		_ = s.file.Close() // The file is never read again, so the error is irrelevant.
		_ = os.Remove(s.file.Name())
	}
}
