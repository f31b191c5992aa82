package exportcmd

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

	"github.com/claimonce/claimonce/cmd/claimonce/internal/exit"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/textfile"
	"github.com/claimonce/claimonce/cmd/claimonce/internal/typocheck"
	"github.com/claimonce/claimonce/internal/tablescan"
)

// An export scans the whole table, which can take hours. This file makes its output survive a crash: lines go to
// FILE.partial, the scan's progress goes to FILE.checkpoint, and only a complete file is renamed to FILE.

// Suffixes of the two temporary files that exist until an export is complete.
const (
	partialSuffix    = ".partial"
	checkpointSuffix = ".checkpoint"
)

// An exportCheckpoint records the progress of an export. It is saved about once a second, so that even a run that was
// killed can be resumed.
type exportCheckpoint struct {
	exportCounts

	Options   string    `json:"options"` // the flags that determine the file's contents
	Table     string    `json:"table"`   // saved so that --resume can refuse to continue on a different table
	StartedAt time.Time `json:"started_at"`
	To        time.Time `json:"to"` // end of the period; saved because --older-than is relative to the current time

	// Nonce changes on every save, so that a run can detect a checkpoint written by another run.
	Nonce        string                   `json:"nonce"`
	ScanPosition tablescan.ResumePosition `json:"scan"`
	FileSize     int64                    `json:"size"` // bytes written for the records before ScanPosition

	Corrupt   int           `json:"corrupt"`
	MinWindow time.Duration `json:"window"` // the shortest dedupe window seen; older records may have been deleted

	// These fields collect the names seen so far, to detect a misspelled --operation, --tenant or --label.
	TypoCheck    typocheck.Check   `json:"typo_check"`
	Labels       typocheck.NameSet `json:"labels"`        // label names of all records in scope, regardless of period
	UnseenLabels []string          `json:"unseen_labels"` // --label values not yet seen on any record in scope
}

type exportCounts struct {
	Written    int `json:"written"`
	Unresolved int `json:"unfinished"`
	Archived   int `json:"archived"` // records skipped because an earlier --remove deleted their results
}

// equalsSavedJSON reports whether c encodes to the same JSON value as saved. It detects a checkpoint from a version
// with different fields, which is unsafe to resume because ignoring a field could omit records from the export.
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

// checkFileNotExists returns an error if path exists, because that file may hold the only copy of removed records.
func checkFileNotExists(path string) error {
	_, err := os.Lstat(path)
	switch {
	case err == nil:
		return exit.Usagef("%s exists, and export never overwrites a file; choose another name", path)
	case errors.Is(err, fs.ErrNotExist):
		return nil
	}
	return err
}

func createPartialFile(path string) (*partialExportFile, error) {
	const flags = os.O_WRONLY | os.O_APPEND | os.O_CREATE | os.O_EXCL
	file, err := os.OpenFile(path+partialSuffix, flags, 0o600) //nolint:gosec // The path comes from the operator.
	if errors.Is(err, fs.ErrExist) {
		return nil, exit.Usagef("%s exists. If no other export is writing it, add --resume, "+
			"or delete it to start again",
			path+partialSuffix)
	}
	if err != nil {
		return nil, err
	}
	_ = os.Remove(path + checkpointSuffix) // A stale checkpoint remains if someone deleted only the partial file.
	return &partialExportFile{finalPath: path, file: file}, nil
}

// resumePartialFile loads the saved checkpoint into *cp and reopens the partial file, discarding anything written after
// that checkpoint.
func resumePartialFile(path string, cp *exportCheckpoint) (*partialExportFile, error) {
	resumeError := func(cause error) error {
		return exit.Usagef("cannot resume: %w. To start again, delete %s and leave out --resume",
			cause, path+partialSuffix)
	}
	options, table := cp.Options, cp.Table
	saved, err := textfile.ReadSmall(path + checkpointSuffix)
	if err != nil {
		return nil, resumeError(err)
	}
	if err := json.Unmarshal(saved, cp); err != nil {
		return nil, resumeError(err)
	}
	if !cp.equalsSavedJSON(saved) {
		return nil, resumeError(errors.New("the checkpoint was written by another version of claimonce"))
	}
	if cp.Options != options {
		return nil, resumeError(errors.New("the interrupted run used different flags"))
	}
	if cp.Table != table {
		return nil, resumeError(fmt.Errorf("the interrupted run read %s, but this one reads %s; "+
			"use the same connection settings as before",
			cp.Table, table))
	}
	info, err := os.Stat(path + partialSuffix)
	if err != nil {
		return nil, resumeError(err)
	}
	if info.Size() < cp.FileSize {
		return nil, resumeError(errors.New("the partial file is missing lines"))
	}
	p := &partialExportFile{finalPath: path}
	if err := p.saveCheckpoint(*cp); err != nil { // If the earlier export is still running, this makes it abort.
		return nil, err
	}
	if err := os.Truncate(path+partialSuffix, cp.FileSize); err != nil {
		return nil, err
	}
	p.file, err = os.OpenFile(path+partialSuffix, os.O_WRONLY|os.O_APPEND, 0o600) //nolint:gosec // Trusted path.
	if err != nil {
		return nil, err
	}
	return p, nil
}

// appendAndCheckpoint appends lines to the file and syncs it before saving the checkpoint, so that a checkpoint never
// covers lines that were lost in a crash.
func (p *partialExportFile) appendAndCheckpoint(lines []byte, cp *exportCheckpoint) error {
	if err := p.checkSoleWriter(cp.FileSize); err != nil {
		return err
	}
	if _, err := p.file.Write(lines); err != nil {
		return err
	}
	if err := p.file.Sync(); err != nil {
		return err
	}
	cp.FileSize += int64(len(lines))
	if err := p.checkSoleWriter(cp.FileSize); err != nil { // Another run may have taken over during a slow write.
		return err
	}
	return p.saveCheckpoint(*cp)
}

// appendTotal ends the file with an [exportTotal]. No checkpoint covers that line, so a resumed export discards it and
// writes it again.
func (p *partialExportFile) appendTotal(records int) error {
	if err := json.NewEncoder(p.file).Encode(exportTotal{TotalRecords: records}); err != nil {
		return err
	}
	return p.file.Sync()
}

// checkSoleWriter returns an error if another run has taken over the file, for example because an operator used
// --resume while this export was still running. Two writers would duplicate or lose lines. It compares the checkpoint
// as well as the file size, because the other run may have written different pages of the same total size.
func (p *partialExportFile) checkSoleWriter(size int64) error {
	if err := p.checkNotReplaced(); err != nil {
		return err
	}
	info, err := p.file.Stat()
	if err != nil {
		return err
	}
	saved, err := textfile.ReadSmall(p.finalPath + checkpointSuffix)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if info.Size() != size || !bytes.Equal(saved, p.lastCheckpoint) {
		return errors.New("another export is writing the same file; wait for it to finish")
	}
	return nil
}

// checkNotReplaced returns an error if the partial file's path no longer refers to the open file, for example because
// someone deleted it and started over.
func (p *partialExportFile) checkNotReplaced() error {
	openInfo, openErr := p.file.Stat()
	pathInfo, pathErr := os.Stat(p.file.Name())
	if err := errors.Join(openErr, pathErr); err != nil {
		return err
	}
	if !os.SameFile(openInfo, pathInfo) {
		return fmt.Errorf("another export has replaced %s; wait for that export to finish", p.file.Name())
	}
	return nil
}

// saveCheckpoint replaces the checkpoint file atomically, so that killing the process leaves either the old or the new
// checkpoint intact.
func (p *partialExportFile) saveCheckpoint(cp exportCheckpoint) error {
	cp.Nonce = rand.Text()
	data, err := json.Marshal(cp)
	if err != nil {
		return err
	}
	name := p.finalPath + checkpointSuffix
	if err := os.WriteFile(name+partialSuffix, data, 0o600); err != nil {
		return err
	}
	if err := os.Rename(name+partialSuffix, name); err != nil {
		return err
	}
	p.lastCheckpoint = data
	return nil
}

// closeWithResumeHint closes the file after a failure and returns cause, adding a hint about --resume if the export can
// be resumed.
func (p *partialExportFile) closeWithResumeHint(cause error) error {
	replaced := p.checkNotReplaced() != nil
	_ = p.file.Close() // Everything that the checkpoint covers is already synced.
	if replaced {
		return cause
	}
	if p.lastCheckpoint == nil {
		return errors.Join(cause, os.Remove(p.file.Name()))
	}
	return fmt.Errorf("the export stopped: %w; %s is not complete; to continue, add --resume", cause, p.file.Name())
}

// finalize renames the file to its final path and syncs the directory to make the rename durable.
func (p *partialExportFile) finalize() error {
	if err := errors.Join(p.checkNotReplaced(), p.file.Close()); err != nil {
		return err
	}
	if err := checkFileNotExists(p.finalPath); err != nil { // Check again, because the scan may have taken hours.
		return err
	}
	if err := os.Rename(p.file.Name(), p.finalPath); err != nil {
		return err
	}
	return errors.Join(os.Remove(p.finalPath+checkpointSuffix), syncDir(filepath.Dir(p.finalPath)))
}

func syncDir(path string) error {
	if runtime.GOOS == "windows" { // Windows cannot sync a directory.
		return nil
	}
	dir, err := os.Open(path) //nolint:gosec // The path comes from the operator.
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// Buffered pages are flushed when either of these limits is reached.
const (
	batchInterval = time.Second
	maxBatchBytes = 32 << 20
)

// An asyncExportWriter buffers pages and appends them to the file in the background, so that the scan does not wait for
// each fsync. Only one batch is written at a time, so a slow disk still applies backpressure. Nothing more is written
// after an error.
type asyncExportWriter struct {
	pages         [][]byte
	bufferedBytes int
	checkpoint    *exportCheckpoint // checkpoint that covers the buffered pages; nil once it is flushed
	fileSize      int64             // file size, excluding the buffered pages
	flushedAt     time.Time

	pendingWrite sync.WaitGroup // must be waited on before accessing the fields below
	file         *partialExportFile
	err          error
}

func (w *asyncExportWriter) add(lines []byte) {
	w.pages = append(w.pages, lines)
	w.bufferedBytes += len(lines)
}

// endPage records a checkpoint that covers all lines added so far, and flushes the buffer if a limit is reached.
func (w *asyncExportWriter) endPage(cp exportCheckpoint) error {
	w.checkpoint = cp.clone()
	if time.Since(w.flushedAt) < batchInterval && w.bufferedBytes < maxBatchBytes {
		return nil
	}
	return w.flush()
}

// flush waits for the previous batch and returns its error, if any. Otherwise it starts writing the buffered pages in
// the background.
func (w *asyncExportWriter) flush() error {
	w.pendingWrite.Wait()
	if w.err != nil || w.checkpoint == nil {
		return w.err
	}
	pages, cp := w.pages, w.checkpoint
	cp.FileSize = w.fileSize
	w.pendingWrite.Go(func() { w.err = w.file.appendAndCheckpoint(bytes.Join(pages, nil), cp) })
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
