package results_test

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"errors"
	"fmt"
	"log"
	"slices"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
	"github.com/claimonce/claimonce/store/memstore"
)

// This example seals results with AES-GCM. A duplicate gets the decrypted result, even after a key rotation.
func ExampleCodec() {
	ctx, records := context.Background(), memstore.New()
	request := dedupe.Key{Operation: "open-account", ID: "customer-1"}
	open := func(context.Context, *dedupe.Operation) (string, error) { return "DE89 3704", nil }
	keys := map[string][]byte{}
	for _, year := range []string{"2025", "2026"} {
		keys[year] = newKey()
		codec, codecErr := newCodec(year, keys)
		storage, storageErr := results.New(results.Config{Codec: codec})
		if err := errors.Join(codecErr, storageErr); err != nil {
			log.Fatal(err)
		}
		client, err := dedupe.NewClient(records, dedupe.Config{Results: storage})
		if err != nil {
			log.Fatal(err)
		}
		reply, err := dedupe.Do(ctx, client, request, []byte(`{}`), dedupe.AtMostOnce(), open)
		fmt.Println(reply.Value, "skipped:", reply.Skipped, err)
	}
	stored, err := records.Load(ctx, request)
	fmt.Println("readable in the table:", bytes.Contains(stored.Result.Body, []byte("DE89 3704")), err)
	// Output:
	// DE89 3704 skipped: false <nil>
	// DE89 3704 skipped: true <nil>
	// readable in the table: false <nil>
}

// newKey stands in for your secret store.
func newKey() []byte {
	key := make([]byte, keySize)
	_, _ = rand.Read(key) // rand.Read never fails.
	return key
}

// aesCodec seals with AES-256-GCM. It writes the length of the key id, the key id, a nonce, and the ciphertext with its
// tag. The key id and the binding are authenticated, so a moved or redirected body fails to decrypt.
//
// To rotate keys, first deploy the new key to every worker, and then set seal to its ID. Remove the old key once all
// records sealed with it have expired. With random nonces, one key can seal 2^32 bodies.
type aesCodec struct {
	seal string // ID of the key used to seal new bodies
	keys map[string]cipher.AEAD
}

const keySize = 32

// newCodec returns a codec for the given keys, indexed by ID. Each key must be 32 random bytes from a secret store.
func newCodec(seal string, keys map[string][]byte) (*aesCodec, error) {
	var errs []error
	c := &aesCodec{seal: seal, keys: map[string]cipher.AEAD{}}
	for id, key := range keys {
		if id == "" || len(id) > 255 || len(key) != keySize {
			errs = append(errs, fmt.Errorf("key %q has %d bytes; want %d and a 1-255 byte ID", id, len(key), keySize))
			continue
		}
		block, err := aes.NewCipher(key)
		if err == nil {
			c.keys[id], err = cipher.NewGCMWithRandomNonce(block)
		}
		errs = append(errs, err)
	}
	if _, ok := keys[seal]; !ok {
		errs = append(errs, fmt.Errorf("the sealing key %q is not among the keys", seal))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	return c, nil
}

// Name implements [results.Codec].
func (c *aesCodec) Name() string { return "aes256gcm-2" }

// Seal implements [results.Codec].
func (c *aesCodec) Seal(_ context.Context, _ dedupe.Key, plain, binding []byte) ([]byte, error) {
	head := append([]byte{byte(len(c.seal))}, c.seal...) // newCodec validated the length.
	additional := slices.Concat(head, binding)
	return c.keys[c.seal].Seal(head, nil, plain, additional), nil // The cipher generates a random nonce.
}

// Open implements [results.Codec].
func (c *aesCodec) Open(_ context.Context, _ dedupe.Key, sealed, binding []byte) ([]byte, error) {
	if len(sealed) == 0 || len(sealed) < 1+int(sealed[0]) {
		return nil, errors.New("the sealed body is too short")
	}
	head, rest := sealed[:1+int(sealed[0])], sealed[1+int(sealed[0]):]
	aead, ok := c.keys[string(head[1:])]
	if !ok {
		return nil, fmt.Errorf("the body was sealed with unknown key %q; add that key to the codec", head[1:])
	}
	plain, err := aead.Open([]byte{}, nil, rest, slices.Concat(head, binding))
	if err != nil {
		return nil, errors.New("the body was modified or was sealed with a different binding")
	}
	return plain, nil
}
