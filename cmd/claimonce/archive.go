package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/store/dynamo"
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

type archiving struct {
	journey

	file   string
	older  span
	remove bool

	copied, removed, stripped int
}

func (a *app) archive() *cobra.Command {
	r := &archiving{}
	cmd := &cobra.Command{
		Use: "archive --to FILE", Short: "Copy finished records to a file, and remove expired ones", Args: noKey,
		Long: `archive appends completed and failed records to a file, with their stored results, as one JSON
object a line. --remove then deletes the expired ones from the table. The others stay, because they
still answer duplicates. A record that is archived twice has the same id and revision.

A record whose keys were voided at the provider never expires. Once its last claim is older than the
window, --remove deletes only its result. Duplicates are then answered without one.

A table's TTL deletes records within days of their expiry, so archive at least once per window. If
you interrupt archive, it says how to continue. It costs half a read unit for each 4 KiB of the
table, plus the reads of results that are stored apart.`,
		Example: `  claimonce archive --to refunds-2026.jsonl --older-than 7d
  claimonce archive --to refunds-2026.jsonl --remove`,
	}
	f := cmd.Flags()
	f.StringVar(&r.file, "to", "", "`file` that the records are appended to; required")
	f.Var(&r.older, "older-than", "only records whose last claim is older than this, as in 48h or 7d")
	f.BoolVar(&r.remove, "remove", false, "delete expired records once their copies are on disk")
	r.flags(cmd, 500, "copy so many")
	w := a.witnessFlags(cmd)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if r.file == "" {
			return usage("name the file with --to")
		}
		if r.remove {
			if err := w.announceTable(cmd.Context(), a); err != nil {
				return err
			}
		}
		return a.archiveAll(cmd.Context(), r)
	}
	return cmd
}

func (a *app) archiveAll(ctx context.Context, r *archiving) (err error) {
	store, err := a.store(ctx)
	if err != nil {
		return err
	}
	ledger, err := a.ledger(ctx, nil)
	if err != nil {
		return err
	}
	file, err := os.OpenFile(r.file, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	pace := newPace(r.rate)
	err = r.run(ctx, a, store, func(ctx context.Context, from string) (string, int, error) {
		now := ledger.Now()
		q := dedupe.Browse{Page: from, States: []dedupe.State{dedupe.StateCompleted, dedupe.StateFailed}}
		if r.older > 0 {
			q.ClaimedBefore = now.Add(-time.Duration(r.older))
		}
		found, err := store.Browse(ctx, q)
		if err != nil {
			return from, 0, err
		}
		found.Records = slices.DeleteFunc(found.Records, func(rec dedupe.Record) bool {
			return rec.Result != nil && rec.Result.Omitted == dynamo.OmittedArchived
		})
		if err := appendAll(ctx, file, store, pace, found.Records, now); err != nil {
			return from, found.Read, err
		}
		r.copied += len(found.Records)
		for _, rec := range found.Records {
			if err := r.shed(ctx, store, ledger.Rules(), rec, now); err != nil {
				return from, found.Read, err
			}
		}
		return found.Next, found.Read, nil
	})
	if a.asJSON {
		_ = a.print(map[string]int{"copied": r.copied, "removed": r.removed, "stripped": r.stripped})
	} else {
		fmt.Fprintf(a.out, "%d records copied to %s, %d removed from the table\n", r.copied, r.file, r.removed)
		if r.stripped > 0 {
			fmt.Fprintf(a.out, "%d that never expire are left without their results\n", r.stripped)
		}
	}
	return err
}

// shed deletes an archived record or its result, if the table no longer needs it.
func (r *archiving) shed(
	ctx context.Context, store *dynamo.Store, rules dedupe.Rules, rec dedupe.Record, now time.Time,
) (err error) {
	done, n := false, &r.removed
	switch {
	case !r.remove:
	case rules.ExpiredAt(rec, now):
		done, err = store.Remove(ctx, rec, rules.AbsenceTime(now))
	case rec.Generation > 0 && now.Sub(rec.ClaimedAt) > max(rules.Window, rec.Window)+2*rules.SkewMargin:
		done, err = store.Strip(ctx, rec)
		n = &r.stripped
	}
	if done {
		*n++
	}
	return err
}

// appendAll returns only when the lines are on disk, because the caller may then delete the records.
func appendAll(
	ctx context.Context, file *os.File, store *dynamo.Store, pace *pace, recs []dedupe.Record, now time.Time,
) error {
	w := bufio.NewWriter(file)
	for _, rec := range recs {
		if err := pace.wait(ctx); err != nil {
			return err
		}
		line := archived{view: viewOf(rec), ArchivedAt: now.UTC().Truncate(time.Millisecond)}
		if rec.Result != nil {
			res := *rec.Result
			if res.Apart != "" {
				var err error
				if res, err = store.FetchResult(ctx, rec); err != nil {
					return err
				}
			}
			line.Stored = &storedResult{res.Headers, res.Body, res.Encoding, res.Size, res.Blob, res.BlobDigest}
		}
		if err := json.NewEncoder(w).Encode(line); err != nil {
			return err
		}
	}
	if err := w.Flush(); err != nil {
		return err
	}
	return file.Sync()
}
