package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/operator"
)

// follow prints the entries that are appended to a file. After a rotation it continues with the new file.
func (a *app) follow(ctx context.Context, path string, s operator.Scope, whole bool) error {
	file, err := os.Open(path) //nolint:gosec // The user names the file.
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }()
	if !whole {
		if _, err := file.Seek(0, io.SeekEnd); err != nil {
			return err
		}
	}
	var rest []byte
	for {
		data, err := io.ReadAll(file)
		if err != nil {
			return err
		}
		rest = append(rest, data...)
		if end := bytes.LastIndexByte(rest, '\n'); end >= 0 {
			if err := a.printEntries(bytes.NewReader(rest[:end+1]), s); err != nil {
				return err
			}
			rest = bytes.Clone(rest[end+1:])
		}
		if len(data) > 0 {
			continue // Finish this file before looking for its successor.
		}
		if next := successor(file, path); next != nil {
			_ = file.Close()
			file, rest = next, nil
			continue
		}
		if err := pace(ctx, 2); err != nil {
			return err
		}
	}
}

// successor opens the file that has replaced file at path. It returns nil if there is none.
func successor(file *os.File, path string) *os.File {
	was, err := file.Stat()
	is, ierr := os.Stat(path)
	if errors.Join(err, ierr) != nil || os.SameFile(was, is) {
		return nil
	}
	next, err := os.Open(path) //nolint:gosec // The user names the file.
	if err != nil {
		return nil
	}
	return next
}

// printEntries prints an audit trail. It skips invalid lines, such as one torn by a crash.
func (a *app) printEntries(r io.Reader, s operator.Scope) error {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var e audit.Entry
		if json.Unmarshal(lines.Bytes(), &e) != nil || !inScope(s, e) {
			continue
		}
		if a.asJSON {
			fmt.Fprintln(a.out, lines.Text())
			continue
		}
		fmt.Fprintln(a.out, entryLine(e))
	}
	return lines.Err()
}
