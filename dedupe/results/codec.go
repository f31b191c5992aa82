package results

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/std/safecall"
	"github.com/claimonce/claimonce/store"
)

// A Codec encrypts and authenticates the bodies of results and outbox messages. Its methods must be safe for concurrent
// use. The example includes an AES-GCM codec that you can copy.
type Codec interface {
	// Name identifies the format and is stored with each sealed body. It must be 1 to 32 characters from a-z 0-9 _ -
	// and must not be "gzip". It must never change, so store the encryption key's ID in the sealed bytes, not the name.
	Name() string
	// Seal returns the bytes to store. It must authenticate binding, for example as additional data of an AEAD.
	// binding is a digest of the operation's key and of the body's purpose, position and destination.
	// key lets a codec choose an encryption key for each tenant.
	Seal(ctx context.Context, key dedupe.Key, plain, binding []byte) ([]byte, error)
	// Open is the inverse of Seal. It must fail if the sealed bytes or the binding have changed.
	Open(ctx context.Context, key dedupe.Key, sealed, binding []byte) ([]byte, error)
}

// associatedData holds the fields that are stored in plaintext alongside a body. The codec authenticates them, so that
// someone with write access to the table cannot move a sealed body or change its destination.
type associatedData struct {
	purpose       string
	statusOrIndex int // a result's status, or a message's position
	unixMillis    int64
	fields        []string
	attributes    map[string]string
}

func resultAssociatedData(r dedupe.Result) associatedData {
	return associatedData{"result", r.Status, r.ValidUntil.UnixMilli(), []string{r.ContentType, "", "", ""}, r.Headers}
}

func messageAssociatedData(m dedupe.OutboxMessage, position int) associatedData {
	texts := []string{m.To, m.Key, m.Group, m.ID}
	if m.Operation != "" { // Attributes come in pairs, so this single string can't be mistaken for one.
		texts = append(texts, m.Operation)
	}
	return associatedData{"message", position, m.CreatedAt.UnixMilli(), texts, m.Attributes}
}

// digest returns the binding that is passed to the codec. It is part of the stored format: changing it would make
// existing bodies impossible to decrypt.
func (a associatedData) digest(key dedupe.Key, e encodedBody) []byte {
	h := sha256.New()
	fmt.Fprintf(h, "claimonce %s 1 %d %d %d ", a.purpose, a.statusOrIndex, a.unixMillis, e.size)
	texts := append([]string{key.StoreID(), e.encoding}, a.fields...)
	for _, name := range slices.Sorted(maps.Keys(a.attributes)) {
		texts = append(texts, name, a.attributes[name])
	}
	for _, text := range texts {
		fmt.Fprintf(h, "%d:%s", len(text), text)
	}
	return h.Sum(nil)
}

// EncodeMessage implements [engine.ResultStorage].
func (s *codecAndBlobStorage) EncodeMessage(ctx context.Context, key dedupe.Key, n int, m *dedupe.OutboxMessage) error {
	e, err := s.compressAndSeal(ctx, key, m.Body, messageAssociatedData(*m, n))
	m.Body, m.Encoding, m.Size = e.body, e.encoding, e.size
	return err
}

// DecodeMessage implements [engine.ResultStorage].
func (s *codecAndBlobStorage) DecodeMessage(ctx context.Context, key dedupe.Key, n int, m *dedupe.OutboxMessage) error {
	body, err := s.openAndDecompress(ctx, key, encodedBody{m.Body, m.Encoding, m.Size}, messageAssociatedData(*m, n))
	m.Body = body
	m.Encoding = ""
	m.Size = 0
	return err
}

// WouldDropEncryption implements [engine.ResultStorage].
func (s *codecAndBlobStorage) WouldDropEncryption(rec store.Record) bool {
	return rec.Result != nil && isSealed(rec.Result.Encoding) && s.cfg.Codec == nil
}

// encodingGzip is the value of [dedupe.Result].Encoding for a compressed body.
const encodingGzip = "gzip"

// encodingNil marks a nil body that was sealed only to authenticate its associated data. No codec can have this name.
const encodingNil = "(nil)"

var errUnsealed = fmt.Errorf("%w: the stored body is not sealed, so it may be forged: find out who wrote it; "+
	"if the record predates Config.Codec, set AcceptUnsealed", dedupe.ErrMisconfigured)

// minCompressBytes is the size below which compression does not reduce storage costs.
const minCompressBytes = 512

func hasValidCodecName(c Codec) bool {
	name := c.Name()
	ok := name != "" && len(name) <= 32 && name != encodingGzip
	for _, r := range name {
		ok = ok && (r >= 'a' && r <= 'z' || r >= '0' && r <= '9' || r == '_' || r == '-')
	}
	return ok
}

// encodedBody is a body as it is stored.
type encodedBody struct {
	body     []byte
	encoding string
	size     int // length before encoding; 0 if the body is not encoded
}

// isSealed reports whether the last step in encoding was performed by a codec.
func isSealed(encoding string) bool {
	last := encoding[strings.LastIndex(encoding, "+")+1:]
	return last != "" && last != encodingGzip && last != encodingNil
}

// compressAndSeal compresses before it seals, because sealed bytes do not compress.
func (s *codecAndBlobStorage) compressAndSeal(
	ctx context.Context, key dedupe.Key, plain []byte, ad associatedData,
) (encodedBody, error) {
	e := encodedBody{body: plain}
	if compressed := compress(plain); compressed != nil {
		e = encodedBody{compressed, encodingGzip, len(plain)}
	}
	c := s.cfg.Codec
	if c == nil {
		return e, nil
	}
	if plain == nil {
		e.encoding = encodingNil
	}
	e.encoding = strings.TrimPrefix(e.encoding+"+"+c.Name(), "+")
	e.size = len(plain)
	body, err := callCodec(ctx, c.Seal, key, e.body, ad.digest(key, e))
	if err != nil {
		return encodedBody{}, fmt.Errorf("codec %s cannot seal the body: %w", c.Name(), err)
	}
	return encodedBody{body, e.encoding, e.size}, nil
}

type sealOrOpenFunc func(ctx context.Context, key dedupe.Key, body, binding []byte) ([]byte, error)

func callCodec(
	ctx context.Context, method sealOrOpenFunc, key dedupe.Key, body, binding []byte,
) (out []byte, err error) {
	err = safecall.RunErrInGoroutine(func() (err error) { out, err = method(ctx, key, body, binding); return err })
	return out, err
}

// compress returns plain compressed with gzip, or nil if that would save less than an eighth of its size.
func compress(plain []byte) []byte {
	if len(plain) < minCompressBytes {
		return nil
	}
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, err := w.Write(plain)
	if err = errors.Join(err, w.Close()); err != nil || b.Len() > len(plain)-len(plain)/8 {
		return nil
	}
	return b.Bytes()
}

// openAndDecompress is the inverse of compressAndSeal.
func (s *codecAndBlobStorage) openAndDecompress(
	ctx context.Context, key dedupe.Key, e encodedBody, ad associatedData,
) ([]byte, error) {
	if s.cfg.Codec != nil && !s.cfg.AcceptUnsealed && !isSealed(e.encoding) {
		return nil, errUnsealed
	}
	body := e.body
	steps := strings.Split(e.encoding, "+")
	for _, step := range slices.Backward(steps) {
		var err error
		switch c := s.cfg.Codec; {
		case step == "":
		case step == encodingNil:
			body = nil
		case step == encodingGzip:
			body, err = decompress(body, e.size)
		case c == nil || c.Name() != step:
			err = fmt.Errorf("%w: the body is sealed by the codec %q: set results.Config.Codec",
				dedupe.ErrMisconfigured, step)
		default:
			if body, err = callCodec(ctx, c.Open, key, body, ad.digest(key, e)); err != nil {
				err = fmt.Errorf("codec %s cannot open the sealed body: %w", step, err)
			}
		}
		if err != nil {
			return nil, err
		}
	}
	return body, nil
}

// decompress stops at the recorded size, so a corrupt body cannot exhaust memory.
func decompress(body []byte, size int) ([]byte, error) {
	r, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("decompressing: %w", err)
	}
	out, err := io.ReadAll(io.LimitReader(r, int64(size)+1))
	if err == nil && len(out) != size {
		err = fmt.Errorf("size mismatch: expected %d bytes, read %d", size, len(out))
	}
	if err != nil {
		return nil, fmt.Errorf("decompressing: %w", err)
	}
	return out, nil
}
