// Package keys generates idempotency keys for a producer, and remembers them across a crash.
//
//	key, err := keys.For(ctx, store, "refund-4711", keys.New)
//	if err != nil {
//		return err // Nothing was sent.
//	}
//	return send(ctx, key, refund)
//
// Generate one key for each operation, before the first attempt, and send the same key on every retry. Never derive a
// key from the body, because two equal orders are two operations. Don't use a sequence that can be reset, or a clock
// alone.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Key formats
//
//	function  form                        random bits   reveals its time
//	UUIDv4    36 characters, RFC 9562     122           no
//	UUIDv7    36 characters, RFC 9562     74            to the millisecond
//	ULID      26 characters, Crockford    80            to the millisecond
//	Token     22 characters, base64url    128           no
//
// Use [New], which is UUIDv4, unless you want keys that sort by their millisecond. The randomness comes from
// crypto/rand, but don't use a key as a credential.
//
// # Remembering keys
//
// A producer that crashes between two attempts must reuse its key, or the retry becomes a second operation. If you have
// a database, save the key in the row of your order, and send only after that is committed. Otherwise use [For] with a
// [FileStore].
//
// Save the key's creation time too, and send it with every attempt in the attribute Operation-Created-At, as RFC 3339.
// A very late retry is then rejected, even though the consumer has forgotten the key.
package keys
