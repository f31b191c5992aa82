package fileblob

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"
)

// abandonedAfter is the age at which a temporary file counts as left behind by a crash.
const abandonedAfter = 24 * time.Hour

// Purge deletes expired blobs, and files that a crashed Put left more than a day ago. n counts both. It opens every
// file and ignores those it does not recognise. It skips files that it cannot delete and reports them in the error.
func (s *Store) Purge(ctx context.Context) (n int, err error) {
	now := time.Now()
	var errs []error
	walked := filepath.WalkDir(s.dir, func(path string, entry fs.DirEntry, err error) error {
		switch {
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case err != nil:
			errs = append(errs, err)
			return nil
		case !entry.Type().IsRegular():
			return nil
		}
		gone, err := purge(path, entry, now)
		switch {
		case gone:
			n++
		case err != nil && !errors.Is(err, fs.ErrNotExist): // another process purges too
			errs = append(errs, err)
		}
		return nil
	})
	if err := errors.Join(append(errs, walked)...); err != nil {
		return n, fmt.Errorf("fileblob: purge: %w", err)
	}
	return n, nil
}

func purge(path string, entry fs.DirEntry, now time.Time) (gone bool, err error) {
	old, err := outlived(path, entry, now)
	if err != nil || !old {
		return false, err
	}
	if err := os.Remove(path); err != nil {
		return false, err
	}
	return true, nil
}

func outlived(path string, entry fs.DirEntry, now time.Time) (bool, error) {
	if strings.HasPrefix(entry.Name(), tempPrefix) {
		info, err := entry.Info()
		return err == nil && now.Sub(info.ModTime()) > abandonedAfter, err
	}
	f, err := os.Open(path) //nolint:gosec // below the store's own folder
	if err != nil {
		return false, err
	}
	head := make([]byte, headerSize)
	_, err = io.ReadFull(f, head)
	if cerr := f.Close(); cerr != nil {
		return false, cerr
	}
	at, ok := expiry(head)
	return err == nil && ok && !at.IsZero() && now.After(at), nil // a short file is not a blob
}
