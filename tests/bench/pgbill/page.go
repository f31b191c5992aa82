package pgbill

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/tests/bench/report"
)

// Autovacuum wakes every second instead of every minute, so that it affects a short run as it would a long one.
const serverOptions = "-c autovacuum_naptime=1 -c checkpoint_timeout=1h -c shared_buffers=128MB"

const contendersHeader = `PostgreSQL %s, with autovacuum, and %d messages per run.
Each figure is per message, from one run.

### Compared with an inbox table and River

Each contender inserts one business row exactly once for each key, with %d handlers at a time.

| | round trips | commits | WAL bytes | disk bytes | limits |
|---|--:|--:|--:|--:|---|
`

const workloadsHeader = `
### claimonce with other handlers

| handler | fillfactor | updates | heap-only | WAL bytes | disk bytes |
|---|--:|--:|--:|--:|--:|
`

// Main starts a server, measures claimonce, the inbox and the peers, and prints the tables.
func Main(ctx context.Context, args []string, peers ...Contender) error {
	flags := flag.NewFlagSet("postgres", flag.ContinueOnError)
	messages := flags.Int("messages", 10_000, "messages per run")
	list := flags.String("fillfactors", "0", "comma-separated table fillfactors to try; 0 is claimonce's default")
	out := flags.String("out", "", "publish the results in this repository; default: only print the tables")
	if err := flags.Parse(args); err != nil {
		return err
	}
	fillfactors, err := parseNumbers(*list)
	if err != nil {
		return fmt.Errorf("-fillfactors: %w", err)
	}
	address, stop, err := pgtest.StartServer(serverOptions)
	if err != nil {
		return err
	}
	defer stop()
	admin, err := pgxpool.New(ctx, address)
	if err != nil {
		return err
	}
	defer admin.Close()

	var tables bytes.Buffer
	m, w := costMeter{admin: admin, messages: *messages}, io.MultiWriter(os.Stdout, &tables)
	if err := m.compareContenders(ctx, w, peers); err != nil {
		return err
	}
	if err := m.measureWorkloads(ctx, w, fillfactors); err != nil || *out == "" {
		return err
	}
	return report.UpdatePostgres(*out, tables.String())
}

func parseNumbers(list string) (numbers []int, err error) {
	for text := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(text)
		if err != nil {
			return nil, err
		}
		numbers = append(numbers, n)
	}
	return numbers, nil
}

func (m costMeter) compareContenders(ctx context.Context, w io.Writer, peers []Contender) error {
	var version string
	const selectVersion = `SELECT split_part(current_setting('server_version'), ' ', 1)`
	if err := m.admin.QueryRow(ctx, selectVersion).Scan(&version); err != nil {
		return err
	}
	fmt.Fprintf(w, contendersHeader, version, m.messages, Handlers)
	for _, c := range slices.Concat([]Contender{inboxContender(), claimonceContender(workloads()[0], 0)}, peers) {
		b, err := m.measureContender(ctx, c)
		if err == nil {
			err = m.checkOneEntryPerMessage(ctx)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", c.Name, err)
		}
		fmt.Fprintf(w, "| %s | %.1f | %.1f | %.0f | %.0f | %s |\n",
			c.Name, b.RoundTrips, b.Commits, b.Log, b.Disk, c.Lacks)
	}
	return nil
}

func (m costMeter) measureWorkloads(ctx context.Context, w io.Writer, fillfactors []int) error {
	fmt.Fprint(w, workloadsHeader)
	for _, load := range workloads() {
		for _, fillfactor := range fillfactors {
			b, err := m.measureContender(ctx, claimonceContender(load, fillfactor))
			if err != nil {
				return fmt.Errorf("%s: %w", load.name, err)
			}
			setting := "default"
			if fillfactor != 0 {
				setting = strconv.Itoa(fillfactor)
			}
			fmt.Fprintf(w, "| %s | %s | %.1f | %.1f %% | %.0f | %.0f |\n",
				load.name, setting, b.Updates, 100*b.HeapOnly, b.Log, b.Disk)
		}
	}
	return nil
}
