package basetest

import (
	"bytes"
	"math/rand/v2"
	"sync"
)

// IncompressibleBytes returns n bytes that cannot be compressed, for testing size limits that apply after compression.
// The result is deterministic.
func IncompressibleBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(b) // never fails
	return b
}

// SyncBuffer is a buffer that a test can read while other goroutines write to it, for example to capture logs.
type SyncBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (s *SyncBuffer) Write(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.buf.Write(b)
}

func (s *SyncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.buf.String()
}
