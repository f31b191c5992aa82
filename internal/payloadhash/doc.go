// Package payloadhash computes the digests that package fingerprint describes. They tell a true duplicate from a
// different request that reuses its idempotency key.
//
// A [Digester] is built once from a [fingerprint.Config] and turns a [Request] into a short
// string that is stored with the record:
//
//	1j:fuOrU49O1TKo-7zMAzUCpFGsz_UPZj5ur9mKRpfaVxQ
//
// Only the digest is stored, never the body. A Digester is immutable, starts no
// goroutine, and is safe for concurrent use.
//
// # What is hashed
//
// The hash is SHA-256, or HMAC-SHA-256 where [fingerprint.Config.Secret] is set, over these
// fields in this order. Each is preceded by its length in bytes as an 8-byte
// big-endian number, so that no two different requests hash the same bytes:
//
//	"claimonce/fingerprint", scheme, tenant, operation, method, path
//
// Then comes the byte 0 if [Request.Body] is nil. Otherwise the byte 1 follows, and the content as one more field. The
// digest is the scheme, a colon, and the 32 bytes as 43 characters of unpadded base64url (RFC 4648, section 5). It is
// at most 89 characters, all of them ASCII.
//
// Tenant, operation, method and path are hashed as they are: nothing is folded,
// trimmed or decoded.
//
// The content of a JSON body is its canonical form, and that of any other body is its bytes.
//
// Time is linear in the body's size, except for sorting members. Sorting copies an unsorted object at most once for
// each level of nesting. Memory is a small multiple of the body's size.
//
// To implement the digest in another language, use tests/compat/v0.1/fingerprints.json, which lists inputs, canonical
// forms and digests. An independent program, testdata/reference.py, generated them.
//
// # The canonical form of JSON
//
// The canonical form is JSON without insignificant white space or a final newline, and follows these rules:
//
//   - Members are sorted by name: by the bytes of the name's UTF-8 form, which
//     is the order of code points. RFC 8785 sorts by UTF-16 code units instead,
//     which differs for characters beyond U+FFFF. Elements of arrays keep their
//     order.
//   - Numbers are exact decimals of any length and never pass through a float:
//     the digits without zeros at either end, then, unless it is zero, "e" and
//     the power of ten that they are multiplied by. 4200, 4200.0 and 4.2e3 are
//     42e2; 0.001 is 1e-3; 10 is 1e1; 7 is 7. Zero is 0, whatever its sign and
//     exponent. 9007199254740993 keeps its last digit.
//   - Strings are compared by their characters, however they are spelled: the
//     escapes \/ and \u003c equal the literals. They are written as RFC 8785
//     writes them: \" and \\, then \b \t \n \f \r, \u and four lower-case hex digits for the
//     other characters below U+0020, and everything else literally.
//   - There is no Unicode normalization: composed and decomposed letters are
//     different strings, and may both be members of one object.
//
// Two readers of one message must never see different requests. So input that parsers disagree about does not count as
// JSON:
//
//   - a member name that occurs twice in an object, however it is escaped;
//   - two names in an object that differ only in case (by Unicode simple case folding, as in encoding/json),
//     unless Volatile or Select leaves both out;
//   - invalid UTF-8, half a surrogate pair, or a byte order mark;
//   - anything but white space after the value.
//
// The limits are ±1,000 for a number's power of ten, 128 levels of nesting, and 16 MiB.
//
// # Schemes
//
// The scheme in front of the colon names the rules that a digest was made by:
//
//	scheme  = "1" format [ "h" ] [ "-" tag ] [ "." version ]
//	format  = "j" / "r"               ; JSON, raw bytes
//	tag     = 8 base64url characters  ; of Volatile, Select, Secret; absent if none is set
//	version = 1 to 32 of A-Z a-z 0-9 _ -
//
// The 1 is the version of the algorithm, and h means that a secret is in use. Always compare a request under the rules
// of the stored record:
//
//	digest, err := d.DigestWithScheme(payloadhash.SchemeOf(stored), request)
//	if err != nil {
//		return err // the requests cannot be compared
//	}
//	same := digest == stored
//
// [ErrUnknownScheme] proves nothing about the request, so retry later and never treat it as key reuse.
package payloadhash
