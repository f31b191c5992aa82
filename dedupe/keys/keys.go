package keys

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/google/uuid"
	"github.com/oklog/ulid/v2"
)

// New returns a key in the default format, [UUIDv4].
func New() (string, error) { return UUIDv4() }

// UUIDv4 returns a 36-character key with 122 random bits.
func UUIDv4() (string, error) { return keyGenerator{}.UUIDv4() }

// UUIDv7 returns a 36-character key with 74 random bits. It reveals its creation time to the millisecond.
func UUIDv7() (string, error) { return keyGenerator{}.UUIDv7() }

// ULID returns a 26-character key with 80 random bits. It reveals its creation time to the millisecond.
func ULID() (string, error) { return keyGenerator{}.ULID() }

// Token returns a 22-character key with 128 random bits, in unpadded base64url.
func Token() (string, error) { return keyGenerator{}.Token() }

// keyGenerator generates keys from a random source, which tests can replace.
type keyGenerator struct {
	// Rand must be a cryptographic source, except in tests. If it fails, or ends before a key is complete, the maker
	// returns an error. Default: crypto/rand.Reader.
	Rand io.Reader
}

// UUIDv4 is [UUIDv4] from g's source.
func (g keyGenerator) UUIDv4() (string, error) {
	var id uuid.UUID
	if err := g.fillRandom(id[:]); err != nil {
		return "", err
	}
	return setUUIDVersion(id, 4).String(), nil
}

// UUIDv7 is [UUIDv7] from g's source.
func (g keyGenerator) UUIDv7() (string, error) {
	// Avoid uuid.NewV7, which takes a lock and replaces 12 random bits with a counter.
	var id uuid.UUID
	if err := g.fillRandom(id[6:]); err != nil {
		return "", err
	}
	ms, err := unixMillis48(time.Now())
	if err != nil {
		return "", err
	}
	var clock [8]byte
	binary.BigEndian.PutUint64(clock[:], ms)
	copy(id[:6], clock[2:])
	return setUUIDVersion(id, 7).String(), nil
}

// ULID is [ULID] from g's source.
func (g keyGenerator) ULID() (string, error) {
	// Avoid ulid.New, which counts up if the source has a MonotonicRead method, and treats a nil source as zeros.
	var id ulid.ULID
	if err := g.fillRandom(id[6:]); err != nil {
		return "", err
	}
	ms, err := unixMillis48(time.Now())
	if err != nil {
		return "", err
	}
	if err := id.SetTime(ms); err != nil {
		return "", fmt.Errorf("keys: ulid: %w", err)
	}
	return id.String(), nil
}

// Token is [Token] from g's source.
func (g keyGenerator) Token() (string, error) {
	var id [16]byte
	if err := g.fillRandom(id[:]); err != nil {
		return "", err
	}
	return base64.RawURLEncoding.EncodeToString(id[:]), nil
}

// maxEmptyReads is how often a source may return nothing without an error.
const maxEmptyReads = 100

// fillRandom reads all of b. Unlike io.ReadFull it does not wait forever for a source
// that returns nothing and no error.
func (g keyGenerator) fillRandom(b []byte) error {
	source := g.Rand
	if source == nil {
		source = rand.Reader
	}
	for empty := 0; len(b) > 0; {
		n, err := source.Read(b)
		if n < 0 || n > len(b) {
			return fmt.Errorf("keys: random source returned %d of at most %d bytes", n, len(b))
		}
		b = b[n:]
		if n > 0 {
			empty = 0
		} else {
			empty++
		}
		switch {
		case len(b) == 0:
			return nil
		case err == io.EOF:
			err = io.ErrUnexpectedEOF
		case err == nil && empty >= maxEmptyReads:
			err = io.ErrNoProgress
		}
		if err != nil {
			return fmt.Errorf("keys: random source: %w", err)
		}
	}
	return nil
}

// unixMillis48 rejects times that would overflow the 48 bits of a key.
func unixMillis48(now time.Time) (uint64, error) {
	ms := now.UnixMilli()
	if ms < 0 || ms >= 1<<48 {
		return 0, fmt.Errorf("keys: the clock is %d ms from 1970; set it, or use UUIDv4", ms)
	}
	return uint64(ms), nil
}

// setUUIDVersion sets the version and variant bits (RFC 9562, section 5).
func setUUIDVersion(id uuid.UUID, version byte) uuid.UUID {
	id[6] = id[6]&0x0f | version<<4
	id[8] = id[8]&0x3f | 0x80
	return id
}

// A Store keeps the keys of unfinished operations, for [For]. [FileStore] is one.
//
// In SQL, make the operation's name the primary key. LoadOrSave is then an INSERT with ON CONFLICT DO NOTHING, followed
// by a SELECT. Commit before you return, and read from the primary, because a replica may not have the row yet.
type Store interface {
	// LoadOrSave returns the first key saved for operation. If there is none, it saves and returns candidate. The key
	// must survive a crash of the machine. Concurrent calls must return the same key, even from different processes.
	// After an error, the candidate may or may not have been saved.
	LoadOrSave(ctx context.Context, operation, candidate string) (key string, err error)
}

// For returns the key of an operation, which is the same for every attempt, even after a restart. The first call
// generates it with maker, or [New] if maker is nil, and saves it before returning.
//
// Name the operation by your own id for the work, such as a primary key, and never by the attempt or the process. After
// an error, send nothing. It is safe to call For again.
func For(ctx context.Context, store Store, operation string, maker func() (string, error)) (string, error) {
	if store == nil {
		return "", errors.New("keys: no Store; use NewFileStore or a table of your own")
	}
	if operation == "" {
		return "", errors.New("keys: empty operation; name the piece of work, for example by its primary key")
	}
	if maker == nil {
		maker = New
	}
	candidate, err := maker()
	if err != nil {
		return "", fmt.Errorf("keys: make a key: %w", err)
	}
	if candidate == "" {
		return "", errors.New("keys: the maker returned an empty key")
	}
	key, err := store.LoadOrSave(ctx, operation, candidate)
	if err != nil {
		return "", fmt.Errorf("keys: save the key before sending: %w", err)
	}
	if key == "" {
		return "", errors.New("keys: the Store returned an empty key")
	}
	return key, nil
}
