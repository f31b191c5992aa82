package main

import (
	"bytes"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/tablescan"
)

// An export scans the whole table, which can take hours. This file makes its output survive a crash: lines go to
// FILE.partial, the scan's progress goes to FILE.checkpoint, and only a complete file is renamed to FILE.

// The endings of the two files that exist while an export is not complete.
const (
	partialSuffix    = ".partial"
	checkpointSuffix = ".checkpoint"
)

// An exportCheckpoint says how far an export has come. It is saved each second, so even a killed run can go on.
type exportCheckpoint struct {
	exportCounts

	Options   string    `json:"options"` // the flags that decide what the file contains
	Table     string    `json:"table"`   // Any other table would accept the cursors too.
	StartedAt time.Time `json:"started_at"`
	To        time.Time `json:"to"` // kept, because --older-than would move with the clock

	// differs each time, so that a run notices another's checkpoint
	Nonce        string                   `json:"nonce"`
	ScanPosition tablescan.ResumePosition `json:"scan"`
	FileSize     int64                    `json:"size"` // of the lines before that position, in bytes

	Corrupt   int           `json:"corrupt"`
	MinWindow time.Duration `json:"window"` // the shortest retention seen, to warn that older records may be gone

	// The names seen so far reveal a misspelled --operation or --tenant (the scope), or --label. A label is a tag that
	// the application has put on a record.
	TypoCheck    scopeTypoCheck `json:"typo_check"`
	Labels       cappedNameSet  `json:"labels"`        // of the scope's records, in any period
	UnseenLabels []string       `json:"unseen_labels"` // the names in --label that none of those records has
}

type exportCounts struct {
	Written    int `json:"written"`
	Unresolved int `json:"unfinished"`
	Archived   int `json:"archived"` // left out, because an earlier export with --remove has deleted their results
}

// equalsSavedJSON is false if saved has other fields than this version writes. Ignoring one could leave out records.
func (c exportCheckpoint) equalsSavedJSON(saved []byte) bool {
	var got, want any
	encoded, err := json.Marshal(c)
	err = errors.Join(err, json.Unmarshal(encoded, &got), json.Unmarshal(saved, &want))
	return err == nil && reflect.DeepEqual(got, want)
}

func (c exportCheckpoint) clone() *exportCheckpoint {
	c.TypoCheck.Operations = slices.Clone(c.TypoCheck.Operations)
	c.TypoCheck.Tenants = slices.Clone(c.TypoCheck.Tenants)
	c.Labels = slices.Clone(c.Labels)
	c.UnseenLabels = slices.Clone(c.UnseenLabels)
	return &c
}

// A partialExportFile is an export that does not have its final name yet.
type partialExportFile struct {
	finalPath      string
	file           *os.File
	lastCheckpoint []byte // the checkpoint that this run saved last; nil if there is none
}

// checkFileNotExists rejects an existing file, which may be the only copy of removed records.
func checkFileNotExists(path string) error {
	_, err := os.Lstat(path)
	switch {
	case err == nil:
		return usageErrorf("%s exists, and export never overwrites a file; choose another name", path)
	case errors.Is(err, fs.ErrNotExist):
		return nil
	}
	return err
}

func createPartialFile(path string) (*partialExportFile, error) {
	const flags = os.O_WRONLY | os.O_APPEND | os.O_CREATE | os.O_EXCL
	file, err := os.OpenFile(path+partialSuffix, flags, 0o600) //nolint:gosec // The operator has named it.
	if errors.Is(err, fs.ErrExist) {
		return nil, usageErrorf("%s exists. If no other export is writing it, add --resume, "+
			"or delete it to start again",
			path+partialSuffix)
	}
	if err != nil {
		return nil, err
	}
	_ = os.Remove(path + checkpointSuffix) // One may be left from a partial file that somebody deleted.
	return &partialExportFile{finalPath: path, file: file}, nil
}

// resumePartialFile replaces at with the saved checkpoint, and cuts off whatever was written after that.
func resumePartialFile(path string, at *exportCheckpoint) (*partialExportFile, error) {
	cannot := func(cause error) error {
		return usageErrorf("cannot resume: %w. To start again, delete %s and leave out --resume",
			cause, path+partialSuffix)
	}
	options, table := at.Options, at.Table
	saved, err := os.ReadFile(path + checkpointSuffix) //nolint:gosec // The operator has named it.
	if err != nil {
		return nil, cannot(err)
	}
	if err := json.Unmarshal(saved, at); err != nil {
		return nil, cannot(err)
	}
	if !at.equalsSavedJSON(saved) {
		return nil, cannot(errors.New("another version of claimonce has written it"))
	}
	if at.Options != options {
		return nil, cannot(errors.New("the interrupted run had other flags"))
	}
	if at.Table != table {
		return nil, cannot(fmt.Errorf("the interrupted run read %s, but this one reads %s; connect as before",
			at.Table, table))
	}
	info, err := os.Stat(path + partialSuffix)
	if err != nil {
		return nil, cannot(err)
	}
	if info.Size() < at.FileSize {
		return nil, cannot(errors.New("the partial file has lost lines"))
	}
	p := &partialExportFile{finalPath: path}
	if err := p.saveCheckpoint(*at); err != nil { // This stops an earlier run that is still alive.
		return nil, err
	}
	if err := os.Truncate(path+partialSuffix, at.FileSize); err != nil {
		return nil, err
	}
	p.file, err = os.OpenFile(path+partialSuffix, os.O_WRONLY|os.O_APPEND, 0o600) //nolint:gosec // As above.
	if err != nil {
		return nil, err
	}
	return p, nil
}

// appendAndCheckpoint puts lines on disk before it saves the checkpoint,
// so a checkpoint never claims lines that a crash has lost.
func (p *partialExportFile) appendAndCheckpoint(lines []byte, at *exportCheckpoint) error {
	if err := p.checkSoleWriter(at.FileSize); err != nil {
		return err
	}
	if _, err := p.file.Write(lines); err != nil {
		return err
	}
	if err := p.file.Sync(); err != nil {
		return err
	}
	at.FileSize += int64(len(lines))
	if err := p.checkSoleWriter(at.FileSize); err != nil { // The write may have taken long.
		return err
	}
	return p.saveCheckpoint(*at)
}

// checkSoleWriter fails if another run has taken the file over, as when an operator uses --resume while this run is
// still alive. Two writers would repeat or lose lines. The file's size alone is no proof, because the other run may
// have written other pages of the same size, so it also compares the checkpoint.
func (p *partialExportFile) checkSoleWriter(size int64) error {
	if err := p.checkNotReplaced(); err != nil {
		return err
	}
	info, err := p.file.Stat()
	if err != nil {
		return err
	}
	saved, err := os.ReadFile(p.finalPath + checkpointSuffix)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if info.Size() != size || !bytes.Equal(saved, p.lastCheckpoint) {
		return errors.New("another export is writing the same file, so let that one end")
	}
	return nil
}

// checkNotReplaced fails if the name no longer belongs to the open file, as after somebody has started again.
func (p *partialExportFile) checkNotReplaced() error {
	open, openErr := p.file.Stat()
	named, namedErr := os.Stat(p.file.Name())
	if err := errors.Join(openErr, namedErr); err != nil {
		return err
	}
	if !os.SameFile(open, named) {
		return fmt.Errorf("another export has replaced %s, so let that one end", p.file.Name())
	}
	return nil
}

// saveCheckpoint replaces the checkpoint in one step, so that a kill leaves the old or the new one.
func (p *partialExportFile) saveCheckpoint(at exportCheckpoint) error {
	at.Nonce = rand.Text()
	checkpoint, err := json.Marshal(at)
	if err != nil {
		return err
	}
	name := p.finalPath + checkpointSuffix
	if err := os.WriteFile(name+partialSuffix, checkpoint, 0o600); err != nil {
		return err
	}
	if err := os.Rename(name+partialSuffix, name); err != nil {
		return err
	}
	p.lastCheckpoint = checkpoint
	return nil
}

// closeWithResumeHint closes the file after a failure, and adds to the error how to go on.
func (p *partialExportFile) closeWithResumeHint(cause error) error {
	lost := p.checkNotReplaced() != nil
	_ = p.file.Close() // All that the checkpoint counts is on disk.
	if lost {
		return cause
	}
	if p.lastCheckpoint == nil {
		return errors.Join(cause, os.Remove(p.file.Name()))
	}
	return fmt.Errorf("stopped: %w; %s is not complete; to continue, add --resume", cause, p.file.Name())
}

// finalize gives the file its final name, and returns once that name is on disk.
func (p *partialExportFile) finalize() error {
	if err := errors.Join(p.checkNotReplaced(), p.file.Close()); err != nil {
		return err
	}
	if err := checkFileNotExists(p.finalPath); err != nil { // The scan may have taken hours.
		return err
	}
	if err := os.Rename(p.file.Name(), p.finalPath); err != nil {
		return err
	}
	return errors.Join(os.Remove(p.finalPath+checkpointSuffix), syncDir(filepath.Dir(p.finalPath)))
}

func syncDir(path string) error {
	if runtime.GOOS == "windows" { // It cannot sync a folder.
		return nil
	}
	folder, err := os.Open(path) //nolint:gosec // The operator has named it.
	if err != nil {
		return err
	}
	return errors.Join(folder.Sync(), folder.Close())
}

// A batch of pages is written when it is so old or so large.
const (
	batchInterval = time.Second
	maxBatchBytes = 32 << 20
)

// An asyncExportWriter collects pages, and appends one batch at a time in the background. So the scan does not wait for
// each fsync, but a slow disk still slows it down. After an error it writes nothing more.
type asyncExportWriter struct {
	pages         [][]byte
	bufferedBytes int
	checkpoint    *exportCheckpoint // after those pages; nil if it is saved already
	fileSize      int64             // of the file before those pages
	flushedAt     time.Time

	pendingWrite sync.WaitGroup // Wait for it before using the fields below.
	file         *partialExportFile
	err          error
}

func (w *asyncExportWriter) add(lines []byte) {
	w.pages = append(w.pages, lines)
	w.bufferedBytes += len(lines)
}

// endPage takes the checkpoint that covers all lines so far.
func (w *asyncExportWriter) endPage(at exportCheckpoint) error {
	w.checkpoint = at.clone()
	if time.Since(w.flushedAt) < batchInterval && w.bufferedBytes < maxBatchBytes {
		return nil
	}
	return w.flush()
}

// flush begins to write a batch. It returns the error of the batch before.
func (w *asyncExportWriter) flush() error {
	w.pendingWrite.Wait()
	if w.err != nil || w.checkpoint == nil {
		return w.err
	}
	pages, at := w.pages, w.checkpoint
	at.FileSize = w.fileSize
	w.pendingWrite.Go(func() { w.err = w.file.appendAndCheckpoint(bytes.Join(pages, nil), at) })
	w.fileSize += int64(w.bufferedBytes)
	w.pages, w.bufferedBytes = nil, 0
	w.checkpoint = nil
	w.flushedAt = time.Now()
	return nil
}

// close returns once all pages are on disk.
func (w *asyncExportWriter) close() error {
	if err := w.flush(); err != nil {
		return err
	}
	w.pendingWrite.Wait()
	return w.err
}
