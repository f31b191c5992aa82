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
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/ops/operator"
	"github.com/claimonce/claimonce/store"
)

func (a *app) tail() *cobra.Command {
	var every time.Duration
	var whole bool
	cmd := &cobra.Command{
		Use: "tail [FILE]", Short: "Follow what happens, until interrupted",
		Long: `Without a file, tail reports when an operation joins or leaves the attention list. Each poll costs
sixteen index queries.

With a file, tail follows an audit trail written by audit.File, also across rotations, and shows
every change of state. Use - for standard input.

tail cannot follow an audit table. Read that with "inspect" or "decisions".`,
		Example: `  claimonce tail --operation refund
  claimonce tail /var/log/refunds/audit.jsonl`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 1 {
				return usage("name one file, or none")
			}
			return nil
		},
	}
	var s operator.Scope
	a.scopeFlags(cmd, &s)
	cmd.Flags().DurationVar(&every, "every", 10*time.Second, "how often to read the attention list")
	cmd.Flags().BoolVar(&whole, "all", false, "start at the beginning of the file")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var err error
		switch {
		case every < time.Second:
			return usage("--every is %v; it must be at least 1s", every)
		case len(args) == 0:
			err = a.watch(cmd.Context(), s, every)
		case args[0] == "-":
			err = a.printEntries(a.in, s)
		default:
			err = a.follow(cmd.Context(), args[0], s, whole)
		}
		if cmd.Context().Err() != nil {
			return nil //nolint:nilerr // An interrupt is the normal end.
		}
		return err
	}
	return cmd
}

// watch polls the attention list and prints the changes. After the first poll, it reports errors and carries on.
func (a *app) watch(ctx context.Context, s operator.Scope, every time.Duration) error {
	if err := a.connect(ctx); err != nil {
		return err
	}
	var listed map[dedupe.Key]bool
	for ; ctx.Err() == nil; retry.Sleep(ctx, every) {
		switch waiting, err := a.desk.Waiting(ctx, s); {
		case err == nil:
			listed = a.printChanges(ctx, listed, waiting)
		case listed == nil || ctx.Err() != nil:
			return err
		default:
			a.warn(err)
		}
	}
	return nil
}

func (a *app) printChanges(ctx context.Context, before map[dedupe.Key]bool, found []store.Record) map[dedupe.Key]bool {
	now := map[dedupe.Key]bool{}
	for _, rec := range found {
		now[rec.Key] = true
		if !before[rec.Key] {
			a.printChange(ctx, rec.Key, "needs a person")
		}
	}
	for key := range before {
		if !now[key] {
			a.printChange(ctx, key, "left the list")
		}
	}
	return now
}

func (a *app) printChange(ctx context.Context, key dedupe.Key, what string) {
	rec, err := a.desk.Ledger.Load(ctx, key)
	if err != nil {
		a.warn(err)
		return
	}
	if a.asJSON {
		rec.Labels = nil           // This output often goes into a log.
		_ = a.print(a.viewOf(rec)) // It fails only if the reader has gone.
		return
	}
	fmt.Fprintf(a.out, "%s  %s %s: %s %s\n", a.now().UTC().Format(time.TimeOnly), sanitize(key.StoreID()), what,
		oncall.StateName(rec.State), truncate(rec.Reason, 80))
}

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
	const readsPerSecond = 2
	var rest []byte // a line whose end is not written yet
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
		if err := pace(ctx, readsPerSecond); err != nil {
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
	const longestLine = 1 << 20
	lines.Buffer(nil, longestLine)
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
