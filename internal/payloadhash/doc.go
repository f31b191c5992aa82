// Package payloadhash computes the digests described in package fingerprint. They distinguish a true duplicate from a
// different request that reuses the same idempotency key.
//
// A [Digester] is built once from a [fingerprint.Config] and turns a [Request] into a short
// string that is stored with the record:
//
//	1j:fuOrU49O1TKo-7zMAzUCpFGsz_UPZj5ur9mKRpfaVxQ
//
// Only the digest is stored, never the body. A Digester is immutable, starts no goroutines, and is safe for concurrent
// use.
//
// # What is hashed
//
// The hash function is SHA-256, or HMAC-SHA-256 if [fingerprint.Config.Secret] is set. Its input starts with the
// following fields, in order. Each is preceded by its length in bytes as an 8-byte big-endian integer, so that
// different requests never produce the same input:
//
//	"claimonce/fingerprint", scheme, tenant, operation, method, path
//
// These are followed by the byte 0 if [Request.Body] is nil, or else by the byte 1 and the body's content as another
// length-prefixed field. The digest consists of the scheme, a colon, and the 32-byte hash encoded as 43 characters of
// unpadded base64url (RFC 4648, section 5). It is at most 89 ASCII characters long.
//
// The tenant, operation, method and path are hashed verbatim, without case folding, trimming or decoding.
//
// For a JSON body, the content is its canonical form. For any other body, it is the raw bytes.
//
// Apart from sorting members, the running time is linear in the size of the body. Sorting copies an unsorted object at
// most once per level of nesting. Memory use is a small multiple of the body's size.
//
// To implement the digest in another language, use tests/compat/v0.1/fingerprints.json, which lists inputs, canonical
// forms and digests. An independent program, testdata/reference.py, generated them.
//
// # The canonical form of JSON
//
// The canonical form is JSON without insignificant white space or a final newline, and follows these rules:
//
//   - Members are sorted by the UTF-8 bytes of their names, which is the same as code point order. RFC 8785 sorts by
//     UTF-16 code units instead, which differs for characters beyond U+FFFF. Array elements keep their order.
//   - Numbers are exact decimals of any length and are never converted to floating point. A number is written as its
//     digits without leading or trailing zeros, followed by "e" and the base-10 exponent unless the exponent is zero.
//     4200, 4200.0 and 4.2e3 become 42e2; 0.001 becomes 1e-3; 10 becomes 1e1; 7 stays 7. Zero is always 0, regardless
//     of sign and exponent. 9007199254740993 keeps its last digit.
//   - Strings are compared after unescaping, so \/ and \u003c equal the literal characters. They are written as in RFC
//     8785: \" \\ \b \t \n \f \r for those characters, \u and four lowercase hex digits for any other character below
//     U+0020, and everything else literally.
//   - There is no Unicode normalization: composed and decomposed letters are different strings, and both may be used as
//     member names in the same object.
//
// Two parsers must never read the same message as different requests, so input that parsers disagree about is not
// accepted as JSON:
//
//   - a member name that occurs twice in an object, however it is escaped;
//   - two names in an object that differ only in case (by Unicode simple case folding, as in encoding/json),
//     unless Volatile or Select leaves both out;
//   - invalid UTF-8, half a surrogate pair, or a byte order mark;
//   - anything but white space after the value.
//
// A number's exponent is limited to ±1,000, nesting to 128 levels, and the body to 16 MiB.
//
// # Schemes
//
// The scheme, which precedes the colon, identifies the settings that were used to compute the digest:
//
//	scheme  = "1" format [ "h" ] [ "-" tag ] [ "." version ]
//	format  = "j" / "r"               ; JSON, raw bytes
//	tag     = 8 base64url characters  ; hash of Volatile, Select, Secret; absent if none is set
//	version = 1 to 32 of A-Z a-z 0-9 _ -
//
// The 1 is the version of the algorithm, and h means that a secret is in use. Always compare a request using the scheme
// of the stored digest:
//
//	digest, err := d.DigestWithScheme(payloadhash.SchemeOf(stored), request)
//	if err != nil {
//		return err // the requests cannot be compared
//	}
//	same := digest == stored
//
// [ErrUnknownScheme] proves nothing about the request, so retry later and never treat it as key reuse.
package payloadhash
