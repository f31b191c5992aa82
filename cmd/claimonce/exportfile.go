package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"time"
)

// The endings of the two files that exist while an export is not complete.
const (
	partialSuffix  = ".partial"
	positionSuffix = ".position"
)

// An exportPosition says how far an export has come. It is saved after each page, so even a killed run can go on.
type exportPosition struct {
	Choice string    `json:"choice"` // the flags that decide what the file contains
	Began  time.Time `json:"began"`
	To     time.Time `json:"to"` // kept, because --older-than would move with the clock

	Page    string `json:"page"`    // the next page of the table
	Scanned bool   `json:"scanned"` // there is no next page
	Size    int64  `json:"size"`    // of the lines before that page, in bytes

	Written    int           `json:"written"`
	Unfinished int           `json:"unfinished"`
	Damaged    int           `json:"damaged"`
	Archived   int           `json:"archived"`
	Window     time.Duration `json:"window"` // the shortest among the records seen

	Names        nameCheck `json:"names"`
	Labels       nameList  `json:"labels"`        // of the scope's records, in any period
	UnseenLabels []string  `json:"unseen_labels"` // the names in --label that none of those records has
}

// A partialFile is an export that does not have its final name yet.
type partialFile struct {
	path      string // the final name
	file      *os.File
	resumable bool // a position is saved
}

// mustBeNew refuses an existing file, which may be the only copy of removed records.
func mustBeNew(path string) error {
	_, err := os.Lstat(path)
	switch {
	case err == nil:
		return usage("%s exists, and export never overwrites a file; choose another name", path)
	case errors.Is(err, fs.ErrNotExist):
		return nil
	}
	return err
}

func createPartial(path string) (*partialFile, error) {
	const flags = os.O_WRONLY | os.O_APPEND | os.O_CREATE | os.O_EXCL
	file, err := os.OpenFile(path+partialSuffix, flags, 0o600) //nolint:gosec // The person has named it.
	if errors.Is(err, fs.ErrExist) {
		return nil, usage("%s exists. If no other export is writing it, add --resume, or delete it to start again",
			path+partialSuffix)
	}
	if err != nil {
		return nil, err
	}
	_ = os.Remove(path + positionSuffix) // One may be left from a partial file that somebody deleted.
	return &partialFile{path: path, file: file}, nil
}

// resumePartial replaces at with the saved position, and cuts off whatever was written after that.
func resumePartial(path string, at *exportPosition) (*partialFile, error) {
	cannot := func(cause error) error {
		return usage("cannot resume: %w. To start again, delete %s and leave out --resume", cause, path+partialSuffix)
	}
	choice := at.Choice
	saved, err := os.ReadFile(path + positionSuffix) //nolint:gosec // The person has named it.
	if err != nil {
		return nil, cannot(err)
	}
	if err := json.Unmarshal(saved, at); err != nil {
		return nil, cannot(err)
	}
	if at.Choice != choice {
		return nil, cannot(errors.New("the interrupted run had other flags"))
	}
	info, err := os.Stat(path + partialSuffix)
	if err != nil {
		return nil, cannot(err)
	}
	if info.Size() < at.Size {
		return nil, cannot(errors.New("the partial file has lost lines"))
	}
	if err := os.Truncate(path+partialSuffix, at.Size); err != nil {
		return nil, err
	}
	file, err := os.OpenFile(path+partialSuffix, os.O_WRONLY|os.O_APPEND, 0o600) //nolint:gosec // As above.
	if err != nil {
		return nil, err
	}
	return &partialFile{path: path, file: file, resumable: true}, nil
}

// append puts lines on disk before it saves the position, so a position never claims lines that a crash has lost.
func (p *partialFile) append(lines []byte, at *exportPosition) error {
	info, err := p.file.Stat()
	if err != nil {
		return err
	}
	if info.Size() != at.Size {
		return errors.New("another export is writing the same file, so let that one end")
	}
	if _, err := p.file.Write(lines); err != nil {
		return err
	}
	if err := p.file.Sync(); err != nil {
		return err
	}
	at.Size += int64(len(lines))
	position, err := json.Marshal(at)
	if err != nil {
		return err
	}
	if err := os.WriteFile(p.path+positionSuffix, position, 0o600); err != nil {
		return err
	}
	p.resumable = true
	return nil
}

// abandon closes the file after a failure, and adds to the error how to go on.
func (p *partialFile) abandon(cause error) error {
	_ = p.file.Close() // All that the position counts is on disk.
	if !p.resumable {
		return errors.Join(cause, os.Remove(p.file.Name()))
	}
	return fmt.Errorf("stopped: %w; %s is not complete; to continue, add --resume", cause, p.file.Name())
}

// publish gives the file its final name, and returns once that name is on disk.
func (p *partialFile) publish() error {
	if err := p.file.Close(); err != nil {
		return err
	}
	if err := mustBeNew(p.path); err != nil { // The scan may have taken hours.
		return err
	}
	if err := os.Rename(p.file.Name(), p.path); err != nil {
		return err
	}
	return errors.Join(os.Remove(p.path+positionSuffix), syncFolder(filepath.Dir(p.path)))
}

func syncFolder(path string) error {
	if runtime.GOOS == "windows" { // It cannot sync a folder.
		return nil
	}
	folder, err := os.Open(path) //nolint:gosec // The person has named it.
	if err != nil {
		return err
	}
	return errors.Join(folder.Sync(), folder.Close())
}
