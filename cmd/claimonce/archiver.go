package main

import (
	"bufio"
	"context"
	"encoding/json"
	"os"
	"slices"
	"time"

	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/omit"
	"github.com/claimonce/claimonce/store"
)

// archived is one line of an archive: a record and its stored result. A sealed result stays sealed.
type archived struct {
	view

	Stored     *storedResult `json:"stored_result,omitempty"`
	ArchivedAt time.Time     `json:"archived_at"`
}

type storedResult struct {
	Headers    map[string]string `json:"headers,omitempty"`
	Body       []byte            `json:"body,omitempty"` // in base64
	Encoding   string            `json:"encoding,omitempty"`
	Size       int               `json:"size,omitempty"`
	Blob       string            `json:"blob,omitempty"`
	BlobDigest []byte            `json:"blob_digest,omitempty"`
}

// An archiver is one run of the archive command.
type archiver struct {
	*app
	scanFlags

	file      *os.File
	olderThan time.Duration
	remove    bool

	copied, removed, stripped int
}

func (r *archiver) page(ctx context.Context, at string) (next string, read int, _ error) {
	now := r.now()
	q := store.Query{Whole: true, Page: at, States: []store.State{store.StateCompleted, store.StateFailed}}
	if r.olderThan > 0 {
		q.ClaimedBefore = now.Add(-r.olderThan)
	}
	page, err := r.store.List(ctx, q)
	if err != nil {
		return "", 0, err
	}
	recs := slices.DeleteFunc(page.Records, func(rec store.Record) bool {
		return engine.IsBookmark(rec) || rec.Result != nil && rec.Result.Omitted == omit.Archived
	})
	if err := r.write(ctx, recs, now); err != nil {
		return "", page.Read, err
	}
	r.copied += len(recs)
	for _, rec := range recs {
		if err := r.prune(ctx, rec, now); err != nil {
			return "", page.Read, err
		}
	}
	return page.Next, page.Read, nil
}

// write returns only when the lines are on disk, because the caller may then delete the records.
func (r *archiver) write(ctx context.Context, recs []store.Record, now time.Time) error {
	w := bufio.NewWriter(r.file)
	for _, rec := range recs {
		if err := pace(ctx, r.rate); err != nil {
			return err
		}
		line := archived{view: r.viewOf(rec), ArchivedAt: now.UTC().Truncate(time.Millisecond)}
		if res := rec.Result; res != nil {
			line.Stored = &storedResult{res.Headers, res.Body, res.Encoding, res.Size, res.Blob, res.BlobDigest}
		}
		if err := json.NewEncoder(w).Encode(line); err != nil {
			return err
		}
	}
	if err := w.Flush(); err != nil {
		return err
	}
	return r.file.Sync()
}

// prune deletes an archived record or its result, if the table no longer needs it.
func (r *archiver) prune(ctx context.Context, rec store.Record, now time.Time) (err error) {
	rules := (*engine.Ledger)(r.desk.Ledger).Rules()
	done, n := false, &r.removed
	switch {
	case !r.remove:
	case rules.ExpiredAt(rec, now):
		done, err = r.store.Remove(ctx, rec, rules.AbsenceTime(now))
	case rec.Generation > 0 && now.Sub(rec.ClaimedAt) > max(rules.Window, rec.Window)+2*rules.SkewMargin:
		done, err = r.store.Strip(ctx, rec)
		n = &r.stripped
	}
	if done {
		*n++
	}
	return err
}
