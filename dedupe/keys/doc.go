// Package keys generates idempotency keys for producers and persists them so that they survive a crash.
//
//	key, err := keys.For(ctx, store, "refund-4711", keys.New)
//	if err != nil {
//		return err // Nothing was sent.
//	}
//	return send(ctx, key, refund)
//
// Generate one key for each operation, before the first attempt, and send the same key on every retry. Never derive a
// key from the body, because two identical orders are still separate operations. Don't use a sequence that can be
// reset, or a timestamp on its own.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
//
// # Key formats
//
//	function  form                        random bits   reveals creation time
//	UUIDv4    36 characters, RFC 9562     122           no
//	UUIDv7    36 characters, RFC 9562     74            to the millisecond
//	ULID      26 characters, Crockford    80            to the millisecond
//	Token     22 characters, base64url    128           no
//
// Use [New], which returns a UUIDv4, unless you want keys that sort by creation time (to the millisecond). The
// randomness comes from crypto/rand, but don't use a key as a credential.
//
// # Persisting keys
//
// A producer that crashes between two attempts must reuse its key, or the retry becomes a second operation. If you have
// a database, save the key in the order's row, and send the message only after that row is committed. Otherwise use
// [For] with a [FileStore].
//
// Also save the key's creation time, and send it with every attempt in the Operation-Created-At attribute, in RFC 3339
// format. This lets the consumer reject a very late retry even after its record of the key has expired.
package keys
