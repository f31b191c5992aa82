package results

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store"
)

// A Codec encrypts and authenticates the bodies of results and outgoing messages. Its methods must be safe for
// concurrent use. The example has a codec with AES-GCM that you can copy.
type Codec interface {
	// Name is stored with each sealed body: 1 to 32 characters of a-z 0-9 _ -, not "gzip". It names the format and
	// never changes. Put the id of the encryption key into the sealed bytes.
	Name() string
	// Seal returns the bytes to store. It must authenticate binding, for example as additional data of an AEAD.
	// binding is a digest of the operation's key and of the body's purpose, position and destination.
	// key lets a codec choose an encryption key for each tenant.
	Seal(ctx context.Context, key dedupe.Key, plain, binding []byte) ([]byte, error)
	// Open is the inverse of Seal. It must fail if the sealed bytes or the binding differ.
	Open(ctx context.Context, key dedupe.Key, sealed, binding []byte) ([]byte, error)
}

// An envelope holds the fields that are stored in clear beside a body. The codec authenticates them, so that a writer
// to the table cannot move a sealed body or send it elsewhere.
type envelope struct {
	purpose string
	number  int // a result's status, or a message's position
	millis  int64
	texts   []string
	pairs   map[string]string
}

func resultEnvelope(r dedupe.Result) envelope {
	return envelope{"result", r.Status, r.ValidUntil.UnixMilli(), []string{r.ContentType, "", "", ""}, r.Headers}
}

func messageEnvelope(o dedupe.Outgoing, position int) envelope {
	texts := []string{o.To, o.Key, o.Group, o.ID}
	if o.Operation != "" { // Pairs add an even number of texts, so no attribute can pass for it.
		texts = append(texts, o.Operation)
	}
	return envelope{"message", position, o.CreatedAt.UnixMilli(), texts, o.Attributes}
}

// binding is part of the stored format: after a change, older bodies would no longer open.
func (v envelope) binding(key dedupe.Key, e encoded) []byte {
	h := sha256.New()
	fmt.Fprintf(h, "claimonce %s 1 %d %d %d ", v.purpose, v.number, v.millis, e.size)
	texts := append([]string{key.StoreID(), e.encoding}, v.texts...)
	for _, name := range slices.Sorted(maps.Keys(v.pairs)) {
		texts = append(texts, name, v.pairs[name])
	}
	for _, text := range texts {
		fmt.Fprintf(h, "%d:%s", len(text), text)
	}
	return h.Sum(nil)
}

// EncodeMessage implements [engine.Keeper].
func (k *keeping) EncodeMessage(ctx context.Context, key dedupe.Key, n int, o *dedupe.Outgoing) error {
	e, err := k.encode(ctx, key, o.Body, messageEnvelope(*o, n))
	o.Body, o.Encoding, o.Size = e.body, e.encoding, e.size
	return err
}

// DecodeMessage implements [engine.Keeper].
func (k *keeping) DecodeMessage(ctx context.Context, key dedupe.Key, n int, o *dedupe.Outgoing) error {
	body, err := k.decode(ctx, key, encoded{o.Body, o.Encoding, o.Size}, messageEnvelope(*o, n))
	o.Body, o.Encoding, o.Size = body, "", 0
	return err
}

// LosesSeal implements [engine.Keeper].
func (k *keeping) LosesSeal(rec store.Record) bool {
	return rec.Result != nil && sealed(rec.Result.Encoding) && k.cfg.Codec == nil
}
