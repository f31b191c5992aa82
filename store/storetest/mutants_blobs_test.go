package storetest_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/store/storetest"
)

// heap is a blob store in memory that keeps its contract.
type heap struct {
	mu   sync.Mutex
	data map[string][]byte
}

func (*heap) CheckAtStartup(context.Context) error { return nil }

func (h *heap) Put(ctx context.Context, id string, data []byte, _ time.Time) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	h.data[id] = bytes.Clone(data)
	return nil
}

func (h *heap) Get(ctx context.Context, id string) ([]byte, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	data, ok := h.data[id]
	if !ok {
		return nil, results.ErrNoBlob
	}
	return bytes.Clone(data), nil
}

// A blobMutant is a heap that is broken in one way.
type blobMutant struct {
	*heap

	put func(h *heap, ctx context.Context, id string, data []byte, expires time.Time) error
	get func(h *heap, ctx context.Context, id string) ([]byte, error)
}

func (m blobMutant) Put(ctx context.Context, id string, data []byte, expires time.Time) error {
	if m.put == nil {
		return m.heap.Put(ctx, id, data, expires)
	}
	return m.put(m.heap, ctx, id, data, expires)
}

func (m blobMutant) Get(ctx context.Context, id string) ([]byte, error) {
	if m.get == nil {
		return m.heap.Get(ctx, id)
	}
	return m.get(m.heap, ctx, id)
}

func blobHarness(m blobMutant) storetest.BlobHarness {
	m.heap = &heap{data: map[string][]byte{}}
	return storetest.BlobHarness{Open: func() (results.BlobStore, error) { return m, nil }}
}

// blobMutants are by the rule that must notice, then by what is wrong.
func blobMutants() map[string]map[string]blobMutant {
	return map[string]map[string]blobMutant{
		"blobs come back": {
			"blobs end after a MiB": {
				put: func(h *heap, ctx context.Context, id string, data []byte, e time.Time) error {
					return h.Put(ctx, id, data[:min(len(data), 1<<20)], e)
				},
			},
			"blobs are text": {put: func(h *heap, ctx context.Context, id string, data []byte, e time.Time) error {
				return h.Put(ctx, id, bytes.ToValidUTF8(data, []byte("?")), e)
			}},
		},
		"an empty blob is a blob": {
			"empty is absent": {get: func(h *heap, ctx context.Context, id string) ([]byte, error) {
				data, err := h.Get(ctx, id)
				if err == nil && len(data) == 0 {
					err = results.ErrNoBlob
				}
				return data, err
			}},
		},
		"no such blob": {"absent is empty": {get: func(h *heap, ctx context.Context, id string) ([]byte, error) {
			data, err := h.Get(ctx, id)
			if errors.Is(err, results.ErrNoBlob) {
				err = nil
			}
			return data, err
		}}, "absent is another error": {get: func(h *heap, ctx context.Context, id string) ([]byte, error) {
			data, err := h.Get(ctx, id)
			if err != nil {
				err = errors.New("404")
			}
			return data, err
		}}},
		"the same blob again": {
			"a second put is rejected": {
				put: func(h *heap, ctx context.Context, id string, data []byte, e time.Time) error {
					if _, err := h.Get(ctx, id); err == nil {
						return errors.New("already there")
					}
					return h.Put(ctx, id, data, e)
				},
			},
		},
		"ids are told apart": {"the folder is left out": {
			put: func(h *heap, ctx context.Context, id string, data []byte, e time.Time) error {
				return h.Put(ctx, id[3:], data, e)
			},
			get: func(h *heap, ctx context.Context, id string) ([]byte, error) {
				return h.Get(ctx, id[max(0, len(id)-64):])
			},
		}, "ids are cut": {
			put: func(h *heap, ctx context.Context, id string, data []byte, e time.Time) error {
				return h.Put(ctx, id[:60], data, e)
			},
			get: func(h *heap, ctx context.Context, id string) ([]byte, error) { return h.Get(ctx, id[:60]) },
		}},
		"blobs are kept": {
			"zero has passed": {put: func(h *heap, ctx context.Context, id string, data []byte, e time.Time) error {
				if e.Before(time.Now()) {
					return nil
				}
				return h.Put(ctx, id, data, e)
			}},
			"seconds overflow": {put: func(h *heap, ctx context.Context, id string, data []byte, e time.Time) error {
				if !e.IsZero() && e.Unix() > 1<<31 {
					return nil
				}
				return h.Put(ctx, id, data, e)
			}},
		},
		"keeps no slice of a blob": {
			"Put keeps it": {put: func(h *heap, _ context.Context, id string, data []byte, _ time.Time) error {
				h.mu.Lock()
				defer h.mu.Unlock()
				h.data[id] = data
				return nil
			}},
			"Get gives its own": {get: func(h *heap, _ context.Context, id string) ([]byte, error) {
				h.mu.Lock()
				defer h.mu.Unlock()
				return h.data[id], nil
			}},
		},
		"concurrent blobs": {"one call at a time": onlyOne()},
		"ended context of a blob": {"contexts are ignored": {
			put: func(h *heap, ctx context.Context, id string, data []byte, e time.Time) error {
				return h.Put(context.WithoutCancel(ctx), id, data, e)
			},
			get: func(h *heap, ctx context.Context, id string) ([]byte, error) {
				return h.Get(context.WithoutCancel(ctx), id)
			},
		}, "an end is an absence": {get: func(h *heap, ctx context.Context, id string) ([]byte, error) {
			data, err := h.Get(ctx, id)
			if ctx.Err() != nil {
				err = fmt.Errorf("%w: %w", results.ErrNoBlob, ctx.Err())
			}
			return data, err
		}}},
		"context ends during a blob": {
			"half is left": {put: func(h *heap, ctx context.Context, id string, data []byte, e time.Time) error {
				if ctx.Done() == nil || len(data) < 100_000 {
					return h.Put(ctx, id, data, e)
				}
				if err := h.Put(context.WithoutCancel(ctx), id, data[:len(data)/2], e); err != nil {
					return err
				}
				select {
				case <-ctx.Done():
					return ctx.Err()
				case <-time.After(time.Millisecond):
				}
				return h.Put(context.WithoutCancel(ctx), id, data, e)
			}},
		},
	}
}

// onlyOne rejects a call while another one is in flight, and makes calls meet.
func onlyOne() blobMutant {
	var busy sync.Mutex
	return blobMutant{put: func(h *heap, ctx context.Context, id string, data []byte, e time.Time) error {
		if !busy.TryLock() {
			return errors.New("busy")
		}
		defer busy.Unlock()
		select {
		case <-ctx.Done():
		case <-time.After(time.Millisecond):
		}
		return h.Put(ctx, id, data, e)
	}}
}

func TestEachBlobMutantFailsTheRuleThatItBreaks(t *testing.T) {
	basetest.SkipUnlessLong(t)
	t.Parallel()
	all := blobMutants()
	for _, rule := range storetest.BlobRules() {
		if len(all[rule.Name]) == 0 {
			t.Errorf("no mutant breaks %q", rule.Name)
		}
		for name, m := range all[rule.Name] {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					f, ok := errors.AsType[*storetest.Failure](rule.Check(t.Context(), blobHarness(m)))
					if !ok || f.Rule.Name != rule.Name {
						t.Errorf("%q is kept, want it broken", rule.Name)
					}
				})
			})
		}
	}
}

func TestAHealthyBlobStoreKeepsAllRules(t *testing.T) {
	t.Parallel()
	if err := storetest.CheckBlobs(t.Context(), blobHarness(blobMutant{})); err != nil {
		t.Error(err)
	}
	storetest.RunBlobs(t, blobHarness(blobMutant{}))
}

func TestBlobRulesThatAreKnownToBeBroken(t *testing.T) {
	t.Parallel()
	harness := blobHarness(blobMutants()["the same blob again"]["a second put is rejected"])
	harness.KnownFailures = map[string]storetest.KnownFailure{"the same blob again": {Reason: "for the test"}}
	i := slices.IndexFunc(storetest.BlobRules(), func(r storetest.BlobRule) bool {
		return r.Name == "the same blob again"
	})
	rule := storetest.BlobRules()[i]
	if err := rule.Check(t.Context(), harness); err != nil {
		t.Errorf("got %v, want what is known excused", err)
	}
	healthy := blobHarness(blobMutant{})
	healthy.KnownFailures = harness.KnownFailures
	if err := rule.Check(t.Context(), healthy); err == nil {
		t.Error("a rule that is kept although it is known to be broken: got no error")
	}
	bad := storetest.BlobHarness{KnownFailures: map[string]storetest.KnownFailure{"no rule": {}}}
	if err := storetest.CheckBlobs(t.Context(), bad); err == nil || len(storetest.Failures(err)) > 0 {
		t.Errorf("got %v, want what is wrong with the harness", err)
	}
}
