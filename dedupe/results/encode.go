package results

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/guard"
)

// gzipName is what [dedupe.Result].Encoding says of a compressed body.
const gzipName = "gzip"

// nilName marks a nil body that was sealed for the sake of its envelope. No codec can have this name.
const nilName = "(nil)"

var errUnsealed = fmt.Errorf("%w: the stored body is not sealed, so it may be forged: find out who wrote it; "+
	"if the record is older than Config.Codec, set AcceptUnsealed", dedupe.ErrSetup)

// minCompressed is the size below which gzip saves nothing that a store bills.
const minCompressed = 512

func usableCodecName(c Codec) bool {
	name := c.Name()
	ok := name != "" && len(name) <= 32 && name != gzipName
	for _, r := range name {
		ok = ok && (r >= 'a' && r <= 'z' || r >= '0' && r <= '9' || r == '_' || r == '-')
	}
	return ok
}

// encoded is a body as it is stored.
type encoded struct {
	body     []byte
	encoding string
	size     int // before encoding; 0 if the body is not encoded
}

// sealed reports whether a codec took the last step of an encoding.
func sealed(encoding string) bool {
	last := encoding[strings.LastIndex(encoding, "+")+1:]
	return last != "" && last != gzipName && last != nilName
}

// encode compresses before it seals, because sealed bytes do not compress.
func (k *keeping) encode(ctx context.Context, key dedupe.Key, plain []byte, v envelope) (encoded, error) {
	e := encoded{body: plain}
	if small := compressed(plain); small != nil {
		e = encoded{small, gzipName, len(plain)}
	}
	c := k.cfg.Codec
	if c == nil {
		return e, nil
	}
	if plain == nil {
		e.encoding = nilName
	}
	e.encoding, e.size = strings.TrimPrefix(e.encoding+"+"+c.Name(), "+"), len(plain)
	body, err := callCodec(ctx, c.Seal, key, e.body, v.binding(key, e))
	if err != nil {
		return encoded{}, fmt.Errorf("codec %s cannot seal: %w", c.Name(), err)
	}
	return encoded{body, e.encoding, e.size}, nil
}

type codecMethod func(ctx context.Context, key dedupe.Key, body, binding []byte) ([]byte, error)

func callCodec(ctx context.Context, method codecMethod, key dedupe.Key, body, binding []byte) (out []byte, err error) {
	err = guard.Err(func() (err error) { out, err = method(ctx, key, body, binding); return err })
	return out, err
}

// compressed returns nil unless gzip saves at least an eighth.
func compressed(plain []byte) []byte {
	if len(plain) < minCompressed {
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

// decode is the inverse of encode.
func (k *keeping) decode(ctx context.Context, key dedupe.Key, e encoded, v envelope) ([]byte, error) {
	if k.cfg.Codec != nil && !k.cfg.AcceptUnsealed && !sealed(e.encoding) {
		return nil, errUnsealed
	}
	body := e.body
	steps := strings.Split(e.encoding, "+")
	for _, step := range slices.Backward(steps) {
		var err error
		switch c := k.cfg.Codec; {
		case step == "":
		case step == nilName:
			body = nil
		case step == gzipName:
			body, err = decompressed(body, e.size)
		case c == nil || c.Name() != step:
			err = fmt.Errorf("%w: the body is sealed by the codec %q: set results.Config.Codec", dedupe.ErrSetup, step)
		default:
			if body, err = callCodec(ctx, c.Open, key, body, v.binding(key, e)); err != nil {
				err = fmt.Errorf("codec %s cannot open: %w", step, err)
			}
		}
		if err != nil {
			return nil, err
		}
	}
	return body, nil
}

// decompressed stops at the recorded size, so a damaged body cannot fill the memory.
func decompressed(body []byte, size int) ([]byte, error) {
	r, err := gzip.NewReader(bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("decompressing: %w", err)
	}
	out, err := io.ReadAll(io.LimitReader(r, int64(size)+1))
	if err == nil && len(out) != size {
		err = fmt.Errorf("%d bytes were compressed, %d or more come out", size, len(out))
	}
	if err != nil {
		return nil, fmt.Errorf("decompressing: %w", err)
	}
	return out, nil
}
