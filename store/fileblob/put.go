package fileblob

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/claimonce/claimonce/dedupe"
)

// tempPrefix begins the names of files that are being written. No id begins with a dot.
const tempPrefix = ".tmp-"

// Put implements [results.BlobStore]. The blob is on disk when Put returns: it syncs the file, renames it, and then
// syncs the folder.
func (s *Store) Put(ctx context.Context, id string, data []byte, expires time.Time) error {
	if err := s.put(ctx, id, data, expires); err != nil {
		return fmt.Errorf("fileblob: put: %w", err)
	}
	return nil
}

func (s *Store) put(ctx context.Context, id string, data []byte, expires time.Time) error {
	path, err := s.path(id)
	switch {
	case err != nil:
		return err
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case len(data) > s.maxSize:
		return fmt.Errorf("%w: %d bytes, MaxSize is %d", dedupe.ErrTooLarge, len(data), s.maxSize)
	}
	folder := filepath.Dir(path)
	if err := s.folder(folder); err != nil {
		return err
	}
	temp, err := write(ctx, folder, header(expires), data)
	if err == nil {
		err = os.Rename(temp, path)
	}
	if err != nil {
		if temp != "" {
			err = errors.Join(err, os.Remove(temp))
		}
		return err
	}
	return syncFolder(folder)
}

// folder durably creates one of the 256 folders. If another caller created it, that caller's sync may not be done yet.
func (s *Store) folder(path string) error {
	err := os.Mkdir(path, folderMode)
	if err != nil && !errors.Is(err, os.ErrExist) {
		return err
	}
	return syncFolder(s.dir)
}

// write creates and syncs a temporary file. If it returns a name with an error, the caller must remove that file.
func write(ctx context.Context, folder string, parts ...[]byte) (name string, err error) {
	f, err := os.CreateTemp(folder, tempPrefix) // mode 0600
	if err != nil {
		return "", err
	}
	for _, data := range parts {
		const piece = 1 << 20
		for err == nil && len(data) > 0 {
			if err = context.Cause(ctx); err != nil {
				break
			}
			n := min(piece, len(data))
			_, err = f.Write(data[:n])
			data = data[n:]
		}
	}
	if err == nil {
		err = f.Sync()
	}
	err = errors.Join(err, f.Close())
	if err == nil {
		err = context.Cause(ctx)
	}
	return f.Name(), err
}

func syncFolder(path string) error {
	d, err := os.Open(path) //nolint:gosec // the store's own folder
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}
