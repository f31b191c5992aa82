package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/store"
)

// readsPerRemoval is how much slower than the scan --remove works, because a write costs more than a read.
const readsPerRemoval = 10

// An exportedCopy is what --remove needs of a line.
type exportedCopy struct {
	ID        string    `json:"id"`
	Revision  string    `json:"revision"`
	ExpiresAt time.Time `json:"expires_at"`
}

// removeExported works from the complete file, so it can only remove what that file really holds.
func (e *exporter) removeExported(ctx context.Context) error {
	file, err := os.Open(e.path)
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // It is only read.
	advance, finish := e.progressOf("lines checked for removal", func() int64 { return int64(e.done.Written) })
	defer finish()
	for lines := json.NewDecoder(file); ; advance(1) {
		var line exportedCopy
		err := lines.Decode(&line)
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = e.prune(ctx, line)
		}
		if err != nil {
			return fmt.Errorf("%s is complete, but the removal stopped: %w. Keep that file. "+
				"The next export with --remove writes and removes the rest", e.path, err)
		}
	}
}

// prune deletes an exported record, or all of it that can go, if the table no longer needs it.
func (e *exporter) prune(ctx context.Context, line exportedCopy) error {
	rules, now := e.ledger().Rules(), e.now()
	if line.ExpiresAt.After(now) {
		return nil
	}
	key, err := store.ParseStoreID(line.ID)
	if err != nil {
		return err
	}
	if err := pace(ctx, e.rate/readsPerRemoval); err != nil {
		return err
	}
	rec, err := e.store.Load(ctx, key)
	if err != nil || !rec.Finished() || decision.Revision(rec) != line.Revision {
		return err
	}
	kept := max(rules.Window, rec.Window) + 2*rules.SkewMargin
	done, count := false, &e.removed
	switch {
	case rules.ExpiredAt(rec, now):
		done, err = e.store.Remove(ctx, rec, rules.AbsenceTime(now))
	case rec.Generation > 0 && now.Sub(rec.EndedAt) > kept:
		done, err = e.store.Strip(ctx, rec)
		count = &e.stripped
	}
	if done {
		*count++
	}
	return err
}
