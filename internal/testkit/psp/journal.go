package psp

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"time"
)

// entry is one line of the journal.
type entry struct {
	Event   string    `json:"event"` // paid, declined or voided
	At      time.Time `json:"at"`
	ID      string    `json:"id,omitempty"`
	Payment Payment   `json:"payment"` // of a voided key only the key
}

const (
	eventPaid     = "paid"
	eventDeclined = "declined"
	eventVoided   = "voided"
)

// journal records each decision before the provider responds. Without a file it keeps nothing.
type journal struct{ file *os.File }

// openJournal reads an earlier process's journal and opens it for appending. It drops a last line that a crash cut off,
// because that request was never answered.
func openJournal(path string) (j journal, entries []entry, err error) {
	if path == "" {
		return journal{}, nil, nil
	}
	//nolint:gosec // the file that whoever starts the provider names
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return journal{}, nil, fmt.Errorf("the provider's journal: %w", err)
	}
	r, end := bufio.NewReader(f), int64(0)
	for {
		line, err := r.ReadBytes('\n')
		if err != nil { // the end, or a line that was cut off
			break
		}
		var e entry
		if err := json.Unmarshal(line, &e); err != nil {
			damaged := fmt.Errorf("the provider's journal %s, at byte %d: %w", path, end, err)
			return journal{}, nil, errors.Join(damaged, f.Close())
		}
		entries, end = append(entries, e), end+int64(len(line))
	}
	if err := f.Truncate(end); err != nil {
		return journal{}, nil, errors.Join(err, f.Close())
	}
	_, err = f.Seek(end, 0)
	return journal{f}, entries, err
}

func (j journal) append(e entry) error {
	if j.file == nil {
		return nil
	}
	line, err := json.Marshal(e)
	if err != nil {
		return err
	}
	// No Sync is needed to survive a process crash, and on a busy disk it would outlast the clients' timeout.
	_, err = j.file.Write(append(line, '\n'))
	return err
}

func (j journal) close() error {
	if j.file == nil {
		return nil
	}
	return j.file.Close()
}
