package keys

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

const (
	keyFileSuffix = ".key"
	tempPrefix    = "tmp-"
)

// FileStore is a [Store] that saves a producer's idempotency keys on disk, one file for each operation. A producer that
// crashes can then retry with the same key, whereas a new key would run the operation twice. Goroutines and processes
// on one machine may share a directory.
type FileStore struct {
	dir string
}

// NewFileStore returns a Store that keeps its files in dir, which must be on a local file system that supports hard
// links. If dir does not exist, it is created with access for the current user only. Its parent must already exist.
//
// A crash can leave behind files whose names start with "tmp-". They are harmless and can be removed when no process is
// using the directory.
func NewFileStore(dir string) (*FileStore, error) {
	if dir == "" {
		return nil, errors.New("keys: file: empty directory name")
	}
	absolute, err := filepath.Abs(dir) // the working directory may change later
	if err != nil {
		return nil, fmt.Errorf("keys: file: %w", err)
	}
	mkdirErr := os.Mkdir(absolute, 0o700)
	if mkdirErr != nil && !errors.Is(mkdirErr, fs.ErrExist) {
		return nil, fmt.Errorf("keys: file: %w", mkdirErr)
	}
	// Sync the parent so that the directory itself survives a crash, even if another process just created it. If the
	// directory already existed, ignore a permission error: it means that someone else set the directory up for us.
	err = syncDir(filepath.Dir(absolute))
	if err != nil && (mkdirErr == nil || !errors.Is(err, fs.ErrPermission)) {
		return nil, fmt.Errorf("keys: file: %w", err)
	}
	info, err := os.Stat(absolute)
	if err != nil {
		return nil, fmt.Errorf("keys: file: %w", err)
	}
	if !info.IsDir() {
		return nil, fmt.Errorf("keys: file: %s is not a directory", absolute)
	}
	return &FileStore{dir: absolute}, nil
}

// LoadOrSave implements [Store]. It checks the context before it starts, but does not interrupt file operations.
func (s *FileStore) LoadOrSave(ctx context.Context, workID, candidate string) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", fmt.Errorf("keys: file: %w", err)
	}
	if candidate == "" || strings.ContainsAny(candidate, "\r\n") {
		return "", errors.New("keys: file: key must be a single non-empty line of text")
	}
	path := s.path(workID)
	key, err := readKeyFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		saveErr := s.save(path, candidate)
		// Trust the file rather than the result of the link call. Another process may have won the race, or our own
		// link may have succeeded despite an error.
		if key, err = readKeyFile(path); errors.Is(err, fs.ErrNotExist) && saveErr != nil {
			err = saveErr
		}
	}
	if err != nil {
		return "", fmt.Errorf("keys: file: %w", err)
	}
	// Sync even if the key already existed. The process that linked it may not have synced the directory.
	if err := syncDir(s.dir); err != nil {
		return "", fmt.Errorf("keys: file: %w", err)
	}
	return key, nil
}

// CreatedAt returns when an operation's key was saved, or [fs.ErrNotExist] if it has no key. It reads the file's
// modification time, so preserve those times if you copy the directory.
func (s *FileStore) CreatedAt(ctx context.Context, workID string) (time.Time, error) {
	if err := ctx.Err(); err != nil {
		return time.Time{}, fmt.Errorf("keys: file: %w", err)
	}
	info, err := os.Stat(s.path(workID))
	if err != nil {
		return time.Time{}, fmt.Errorf("keys: file: %w", err)
	}
	return info.ModTime(), nil
}

// Forget removes the key of a finished operation. A later attempt gets a new key, so the consumer treats it as a new
// operation. Forgetting a missing key is not an error.
func (s *FileStore) Forget(ctx context.Context, workID string) error {
	if err := ctx.Err(); err != nil {
		return fmt.Errorf("keys: file: %w", err)
	}
	if err := os.Remove(s.path(workID)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("keys: file: %w", err)
	}
	return nil
}

// path returns the path of the operation's key file. workID is hashed because it may contain slashes or be too long
// for a file name, and the hash is hex-encoded because some file systems are case-insensitive.
func (s *FileStore) path(workID string) string {
	sum := sha256.Sum256([]byte(workID))
	return filepath.Join(s.dir, hex.EncodeToString(sum[:])+keyFileSuffix)
}

// save writes key to a temporary file and syncs it before linking it into place, so that a crash never leaves a
// partially written key. Unlike a rename, a link fails if the target exists, so the first key wins.
func (s *FileStore) save(path, key string) error {
	temp, err := os.CreateTemp(s.dir, tempPrefix+"*") // opened with O_EXCL
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(temp.Name()) }() // a leftover temporary file is harmless
	_, err = temp.WriteString(key + "\n")
	if err == nil {
		err = temp.Sync()
	}
	if err = errors.Join(err, temp.Close()); err != nil {
		return err
	}
	return os.Link(temp.Name(), path)
}

// readKeyFile returns the key stored at path, or an error if the file is not exactly one complete line. A corrupt key
// must not be replaced, because the original may already have been sent and a new key would start a second operation.
func readKeyFile(path string) (string, error) {
	data, err := os.ReadFile(path) //nolint:gosec // path is the caller's directory joined with a hash
	if err != nil {
		return "", err
	}
	key, rest, ok := strings.Cut(string(data), "\n")
	if key == "" || rest != "" || !ok {
		return "", fmt.Errorf(
			"%s is corrupt; restore the key, or remove the file once you are sure the key was never sent", path)
	}
	return key, nil
}
