package fileblob

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/results"
)

// Config holds the settings of a [Store]. A zero field means its default.
type Config struct {
	// MaxSize is the largest blob that is written or read, in bytes. Default 64 MiB.
	MaxSize int
}

const defaultMaxSize = 64 << 20

// Store keeps blobs in a folder. It is safe for concurrent use, by several processes too.
type Store struct {
	dir     string
	maxSize int
}

// Open returns a store that keeps its blobs in dir. It creates a missing folder, accessible only to its owner.
func Open(dir string, cfg Config) (*Store, error) {
	var errs []error
	if dir == "" {
		errs = append(errs, errors.New("the folder has no name"))
	}
	if cfg.MaxSize < 0 {
		errs = append(errs, fmt.Errorf("MaxSize is %d; it must be positive (0 means the default)", cfg.MaxSize))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("fileblob: the store cannot be built: %w", err)
	}
	if cfg.MaxSize == 0 {
		cfg.MaxSize = defaultMaxSize
	}
	dir, err := filepath.Abs(dir) // the working directory may change later
	if err == nil {
		err = os.MkdirAll(dir, folderMode)
	}
	if err != nil {
		return nil, fmt.Errorf("fileblob: open: %w: %w", dedupe.ErrSetup, err)
	}
	return &Store{dir: dir, maxSize: cfg.MaxSize}, nil
}

const folderMode = 0o700

// Each file begins with the magic bytes and its expiry in big-endian Unix seconds. Zero means no expiry.
const (
	magic      = "conceb1\n"
	headerSize = len(magic) + 8
)

func header(expires time.Time) []byte {
	var at uint64
	if !expires.IsZero() {
		at = uint64(max(expires.Unix(), 1))
	}
	return binary.BigEndian.AppendUint64([]byte(magic), at)
}

// expiry is the inverse of header.
func expiry(head []byte) (at time.Time, ok bool) {
	if len(head) < headerSize || string(head[:len(magic)]) != magic {
		return time.Time{}, false
	}
	if s := binary.BigEndian.Uint64(head[len(magic):]); s != 0 {
		at = time.Unix(int64(s), 0) //nolint:gosec // as header wrote it
	}
	return at, true
}

// Get implements [results.BlobStore].
func (s *Store) Get(ctx context.Context, id string) ([]byte, error) {
	data, err := s.get(ctx, id)
	if err != nil {
		return nil, fmt.Errorf("fileblob: get: %w", err)
	}
	return data, nil
}

func (s *Store) get(ctx context.Context, id string) (data []byte, err error) {
	path, err := s.path(id)
	if err != nil {
		return nil, err
	}
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	f, err := os.Open(path) //nolint:gosec // made of an id that was checked
	if errors.Is(err, fs.ErrNotExist) {
		return nil, s.absent()
	}
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	data, err = io.ReadAll(io.LimitReader(reading{ctx, f}, int64(headerSize+s.maxSize)+1))
	if err != nil {
		return nil, err
	}
	if _, ok := expiry(data); !ok {
		return nil, fmt.Errorf("%s is not a blob of this store", path)
	}
	if len(data) > headerSize+s.maxSize {
		return nil, fmt.Errorf("%w: the blob is larger than MaxSize, which is %d", dedupe.ErrTooLarge, s.maxSize)
	}
	return data[headerSize:], nil
}

// absent returns the error for a missing file. If the whole folder is missing, the blob may still exist on a file
// system that is not mounted.
func (s *Store) absent() error {
	if _, err := os.Stat(s.dir); err != nil {
		return fmt.Errorf("%w: the blob folder is missing: %w", dedupe.ErrSetup, err)
	}
	return results.ErrNoBlob
}

// path returns a blob's file name. It rejects ids that could point outside the folder.
func (s *Store) path(id string) (string, error) {
	ok := len(id) == 67 && id[2] == '/'
	for i := range len(id) {
		ok = ok && (i == 2 || id[i] >= '0' && id[i] <= '9' || id[i] >= 'a' && id[i] <= 'f')
	}
	if !ok {
		return "", fmt.Errorf("%q is not a blob id: want 67 bytes, hexadecimal digits with one slash", id)
	}
	return filepath.Join(s.dir, id[:2], id[3:]), nil
}

// reading is a reader that checks its context between reads.
type reading struct {
	ctx context.Context //nolint:containedctx // of one call
	r   io.Reader
}

func (r reading) Read(p []byte) (int, error) {
	if r.ctx.Err() != nil {
		return 0, context.Cause(r.ctx)
	}
	return r.r.Read(p)
}
