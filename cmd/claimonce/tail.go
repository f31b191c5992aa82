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
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/claimonce/claimonce/audit"
	"github.com/claimonce/claimonce/dedupe"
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

tail cannot follow an audit trail in DynamoDB, which is ordered by operation. Use claimonce inspect
with --audit-table instead.`,
		Example: `  claimonce tail --operation refund
  claimonce tail /var/log/refunds/audit.jsonl`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 1 {
				return usage("name one file, or none")
			}
			return nil
		},
	}
	s := a.scopeFlags(cmd)
	cmd.Flags().DurationVar(&every, "every", 10*time.Second, "how often to read the attention list")
	cmd.Flags().BoolVar(&whole, "all", false, "begin at the file's beginning")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		var err error
		switch {
		case every < time.Second:
			return usage("--every is %v; it must be a second at least", every)
		case len(args) == 0:
			err = a.watch(cmd.Context(), s, every)
		case args[0] == "-":
			err = a.entries(a.in, s)
		default:
			err = a.follow(cmd.Context(), args[0], s, whole)
		}
		if cmd.Context().Err() != nil {
			return nil //nolint:nilerr // that is how it ends
		}
		return err
	}
	return cmd
}

// watch polls the attention list and prints the changes. It reports a failed call and carries on.
func (a *app) watch(ctx context.Context, s *scope, every time.Duration) error {
	ledger, err := a.ledger(ctx, nil)
	if err != nil {
		return err
	}
	known := map[dedupe.Key]bool{}
	for first := true; ; first = false {
		found, err := attentionList(ctx, ledger, s)
		if err != nil && (first || ctx.Err() != nil) {
			return err
		}
		if err != nil {
			fmt.Fprintln(a.err, "claimonce:", err)
		} else {
			known = a.changes(ctx, ledger, known, found)
		}
		if err := newPace(1 / every.Seconds()).wait(ctx); err != nil {
			return err
		}
	}
}

func (a *app) changes(
	ctx context.Context, ledger *dedupe.Ledger, before map[dedupe.Key]bool, found []dedupe.Record,
) map[dedupe.Key]bool {
	now := map[dedupe.Key]bool{}
	for _, rec := range found {
		now[rec.Key] = true
		if !before[rec.Key] {
			a.change(ctx, ledger, rec.Key, "needs a person")
		}
	}
	for key := range before {
		if !now[key] {
			a.change(ctx, ledger, key, "is in order")
		}
	}
	return now
}

func (a *app) change(ctx context.Context, ledger *dedupe.Ledger, key dedupe.Key, what string) {
	rec, err := ledger.Load(ctx, key)
	if err != nil {
		fmt.Fprintln(a.err, "claimonce:", err)
		return
	}
	if a.asJSON {
		_ = a.print(viewOf(rec)) // whoever reads has gone
		return
	}
	fmt.Fprintf(a.out, "%s  %s %s: %s %s\n", ledger.Now().UTC().Format(time.TimeOnly), harmless(key.StoreID()), what,
		rec.State, short(rec.Reason, 80))
}

// follow reads what is appended, and goes on with the new file when the old one was renamed.
func (a *app) follow(ctx context.Context, path string, s *scope, whole bool) error {
	file, err := os.Open(path) //nolint:gosec // the person's own file
	if err != nil {
		return err
	}
	defer func() { _ = file.Close() }() // only read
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
			if err := a.entries(bytes.NewReader(rest[:end+1]), s); err != nil {
				return err
			}
			rest = bytes.Clone(rest[end+1:])
		}
		if next := renamed(file, path); next != nil && len(data) == 0 {
			_ = file.Close()
			file, rest = next, nil
			continue
		}
		if err := newPace(2).wait(ctx); err != nil {
			return err
		}
	}
}

// renamed opens the file that has taken the place of another; nil if none has.
func renamed(file *os.File, path string) *os.File {
	was, err := file.Stat()
	is, ierr := os.Stat(path)
	if errors.Join(err, ierr) != nil || os.SameFile(was, is) {
		return nil
	}
	next, err := os.Open(path) //nolint:gosec // as above
	if err != nil {
		return nil
	}
	return next
}

// entries prints an audit trail. It skips invalid lines, such as one torn by a crash.
func (a *app) entries(r io.Reader, s *scope) error {
	lines := bufio.NewScanner(r)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var e audit.Entry
		if json.Unmarshal(lines.Bytes(), &e) != nil ||
			e.Event != audit.EventDropped && !s.has(dedupe.Key{Tenant: e.Tenant, Operation: e.Operation}) {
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

func entryLine(e audit.Entry) string {
	words := []string{e.Time.UTC().Format(time.DateTime), e.Tenant, e.Operation, e.KeyHash, e.Event}
	if e.Event == audit.EventDropped {
		words = append(words, fmt.Sprintf("%d entries are missing here", e.Dropped))
	}
	if e.From != e.To {
		words = append(words, e.From+" → "+e.To)
	}
	if e.Outcome == intended {
		words = append(words, intended)
	}
	words = append(words, e.Notes...)
	words = append(words, e.Caller)
	if e.Operator != "" {
		words = append(words, "by "+e.Operator+":", e.Reason)
	}
	if e.Error != "" {
		words = append(words, "ERROR "+e.Error)
	}
	var kept []string
	for _, w := range words {
		if w != "" {
			kept = append(kept, harmless(w))
		}
	}
	return strings.Join(kept, "  ")
}
