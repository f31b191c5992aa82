package storetest

import (
	"bytes"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"time"

	"github.com/claimonce/claimonce/dedupe/results"
)

// A blobProbe runs one rule and records what is wrong.
type blobProbe struct {
	*probe

	rig BlobRig
}

// A blobHandle adds assertions to a blob store.
type blobHandle struct {
	results.BlobStore

	p *blobProbe
}

func (p *blobProbe) open() blobHandle {
	s, err := p.rig.Open()
	if err != nil || s == nil {
		p.fatalf("Open: got blob store %v and error %v, want a blob store", s, err)
	}
	return blobHandle{s, p}
}

// put ends the rule on any error.
func (h blobHandle) put(id string, data []byte, expires time.Time) {
	if err := h.Put(h.p.ctx, id, data, expires); err != nil {
		h.p.fatalf("Put %s of %d bytes: got error %q, want success", id, len(data), err)
	}
}

// holds checks that the blob under id equals want.
func (h blobHandle) holds(what, id string, want []byte) {
	got, err := h.Get(h.p.ctx, id)
	switch {
	case err != nil:
		h.p.errorf("%s: Get: got error %q, want %d bytes", what, err, len(want))
	case !bytes.Equal(got, want):
		h.p.errorf("%s: Get differs from what was put: %s", what, unlike(got, want))
	}
}

// lacks checks that no blob exists under id.
func (h blobHandle) lacks(what, id string) {
	if got, err := h.Get(h.p.ctx, id); !errors.Is(err, results.ErrNoBlob) {
		h.p.errorf("%s: Get: got %d bytes and error %v, want an error that wraps ErrNoBlob", what, len(got), err)
	}
}

func unlike(got, want []byte) string {
	at := 0
	for at < min(len(got), len(want)) && got[at] == want[at] {
		at++
	}
	return fmt.Sprintf("got %d bytes, want %d; the first difference is at byte %d", len(got), len(want), at)
}

// newBlobID returns a random id in the ledger's format.
func newBlobID() string {
	var b [32]byte
	_, _ = rand.Read(b[:]) // never fails: see its documentation
	name := hex.EncodeToString(b[:])
	return name[:2] + "/" + name
}
