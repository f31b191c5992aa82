package dedupetest

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/store"
)

// This file contains test doubles for result storage, which saves a handler's result for replay to duplicate requests.
// A codec encrypts results, and a blob store holds those that are too large to fit in a record.

// MemoryBlobStore is an in-memory blob store.
type MemoryBlobStore struct {
	mu       sync.Mutex
	Data     map[string][]byte
	Expires  map[string]time.Time
	Puts     int
	NextErrs []error // errors for upcoming Put calls to return after storing their data
	DownErr  error
}

// SetDown makes every Put and Get fail with err. Pass nil to end the outage.
func (b *MemoryBlobStore) SetDown(err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.DownErr = err
}

// CheckAtStartup always returns nil.
func (*MemoryBlobStore) CheckAtStartup(context.Context) error { return nil }

// Put implements [results.BlobStore].
func (b *MemoryBlobStore) Put(_ context.Context, id string, data []byte, expires time.Time) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.Puts++
	if b.DownErr != nil {
		return b.DownErr
	}
	if was, ok := b.Data[id]; ok && !bytes.Equal(was, data) {
		panic("blob ID reused with different data")
	}
	b.Data[id] = bytes.Clone(data)
	b.Expires[id] = expires
	if len(b.NextErrs) > 0 {
		err := b.NextErrs[0]
		b.NextErrs = b.NextErrs[1:]
		return err
	}
	return nil
}

// Get implements [results.BlobStore].
func (b *MemoryBlobStore) Get(_ context.Context, id string) ([]byte, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.DownErr != nil {
		return nil, b.DownErr
	}
	data, ok := b.Data[id]
	if !ok {
		return nil, results.ErrNoBlob
	}
	return data, nil
}

// NewMemoryBlobStore returns an empty blob store.
func NewMemoryBlobStore() *MemoryBlobStore {
	return &MemoryBlobStore{Data: map[string][]byte{}, Expires: map[string]time.Time{}}
}

// XORCodec is a fake, keyless cipher. As with an AEAD, decryption succeeds only if the associated data (the binding)
// matches the data used for encryption.
type XORCodec struct{ Err error }

// Name implements [results.Codec].
func (XORCodec) Name() string { return "xor" }

// Seal implements [results.Codec].
func (x XORCodec) Seal(_ context.Context, _ dedupe.Key, plain, binding []byte) ([]byte, error) {
	sum := sha256.Sum256(binding)
	out := bytes.Clone(sum[:4])
	for _, b := range plain {
		out = append(out, b^0x55)
	}
	return out, x.Err
}

// Open implements [results.Codec].
func (x XORCodec) Open(_ context.Context, _ dedupe.Key, sealed, binding []byte) ([]byte, error) {
	sum := sha256.Sum256(binding)
	if len(sealed) < 4 || !bytes.Equal(sum[:4], sealed[:4]) {
		return nil, errors.New("data was sealed for a different key")
	}
	out := []byte{}
	for _, b := range sealed[4:] {
		out = append(out, b^0x55)
	}
	return out, x.Err
}

// PanickingResultStorage is a codec and a blob store whose calls panic.
type PanickingResultStorage struct{}

// Name implements [results.Codec].
func (PanickingResultStorage) Name() string { return "panicking" }

// Seal implements [results.Codec].
func (PanickingResultStorage) Seal(context.Context, dedupe.Key, []byte, []byte) ([]byte, error) {
	panic("seal")
}

// Open implements [results.Codec].
func (PanickingResultStorage) Open(context.Context, dedupe.Key, []byte, []byte) ([]byte, error) {
	panic("open")
}

// CheckAtStartup always returns nil.
func (PanickingResultStorage) CheckAtStartup(context.Context) error { return nil }

// Put implements [results.BlobStore].
func (PanickingResultStorage) Put(context.Context, string, []byte, time.Time) error { panic("put") }

// Get implements [results.BlobStore].
func (PanickingResultStorage) Get(context.Context, string) ([]byte, error) { panic("get") }

// NewResultStorage calls [results.New] and fails the test on error.
func NewResultStorage(tb testing.TB, cfg results.Config) *dedupe.ResultStorage {
	tb.Helper()
	k, err := results.New(cfg)
	if err != nil {
		tb.Fatal(err)
	}
	return k
}

// RandomBytes returns n random bytes.
func RandomBytes(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b)
	return b
}

// IncompressibleText returns n bytes of random base32 text, which cannot be compressed below 5/8 of its size.
func IncompressibleText(n int) string {
	var b strings.Builder
	for b.Len() < n {
		b.WriteString(rand.Text())
	}
	return b.String()[:n]
}

// ReplayedResult returns the stored result that would be replayed to a duplicate request.
func ReplayedResult(t *testing.T, client *dedupe.Client, rec store.Record) dedupe.Result {
	t.Helper()
	res, err := engine.FromClient(client).ReplayResult(t.Context(), rec)
	if err != nil {
		t.Fatalf("result: %v", err)
	}
	return res
}
