package pooltest

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
)

// pairScript starts both servers, prints their directory, and stops them when its standard input closes.
const pairScript = `
bin=$1
run() { "$bin/pg_ctl" -D "$dir/$1" -o "-h '' -k $dir/$1 -c fsync=off -c shared_buffers=8MB $2" -t 300 -w start; }
if { "$bin/initdb" -D "$dir/primary" -U postgres -A trust -E UTF8 --no-locale --no-sync &&
	cp -a "$dir/primary" "$dir/standby" && touch "$dir/standby/standby.signal" &&
	run primary "-c synchronous_standby_names=walreceiver" && run standby; } >>"$dir/log" 2>&1 </dev/null
then
	echo "$dir"
	read -r _
else
	cat "$dir/log" >&2
fi
for name in standby primary; do "$bin/pg_ctl" -D "$dir/$name" -m immediate stop >/dev/null 2>&1; done
`

// A ReplicaPair is a primary and its synchronous standby, started for a single failover test. These tests check that
// the store never relies on a write that exists only on the primary, because a failover would lose the claim and the
// operation would run again.
type ReplicaPair struct {
	PrimaryURL, StandbyURL string // connection URLs, which already include a query string
	MultiHostURL           string // connects to whichever server is writable

	tb               testing.TB
	dir              string
	primary, standby *pgxpool.Pool
}

// NewReplicaPair starts both servers. This is slow, so begin the test with basetest.SkipIfShort.
func NewReplicaPair(tb testing.TB) *ReplicaPair {
	tb.Helper()
	dir := pgtest.StartWithScript(tb, pgtest.Initdb, pairScript, "")
	address := "postgres:///postgres?user=postgres&pool_max_conns=8&search_path=public&host=" + dir
	p := &ReplicaPair{PrimaryURL: address + "/primary", StandbyURL: address + "/standby", tb: tb, dir: dir}
	p.MultiHostURL = p.PrimaryURL + "," + dir + "/standby&target_session_attrs=read-write"
	p.primary, p.standby = Connect(tb, p.PrimaryURL), Connect(tb, p.StandbyURL)
	p.ReconnectStandby()
	return p
}

// DisconnectStandby stops replication, so that later writes do not reach the standby.
func (p *ReplicaPair) DisconnectStandby() {
	p.replicateFrom("")
	p.WaitUntil(`SELECT count(*) = 0 FROM pg_stat_replication`)
}

// ReconnectStandby resumes replication so that the standby can catch up.
func (p *ReplicaPair) ReconnectStandby() {
	p.replicateFrom("user=postgres host=" + p.dir + "/primary")
	p.WaitUntil(`SELECT count(*) = 1 FROM pg_stat_replication WHERE sync_state = 'sync'`)
}

// Demote makes the primary read-only but leaves its connections open.
func (p *ReplicaPair) Demote() {
	pgtest.MustExec(p.tb, p.primary, "ALTER SYSTEM SET default_transaction_read_only = on")
	pgtest.MustExec(p.tb, p.primary, "SELECT pg_reload_conf()")
	p.WaitUntil(`SELECT current_setting('transaction_read_only')::boolean`)
	p.primary.Reset() // The server accepts a new connection only after it has signaled all existing ones.
	p.WaitUntil(`SELECT true`)
}

// Promote turns the standby into a standalone primary. The old primary keeps running.
func (p *ReplicaPair) Promote() {
	if !pgtest.QueryValue[bool](p.tb, p.standby, `SELECT pg_promote(true, 300)`) {
		p.tb.Fatal("the standby was not promoted")
	}
}

// These statements interrupt commits that are waiting for the standby. The commits then become visible on the primary
// even though they may not have been replicated.
const (
	CancelSyncWaitsSQL    = `SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'`
	TerminateSyncWaitsSQL = `SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'SyncRep'`
	// CrashServerSQL kills one backend, which makes PostgreSQL terminate all the others and run crash recovery.
	CrashServerSQL = `DO $$ BEGIN IF EXISTS (SELECT FROM pg_stat_activity WHERE wait_event = 'SyncRep') THEN
		EXECUTE format($q$COPY (SELECT WHERE false) TO PROGRAM 'kill -9 %s'$q$, pg_backend_pid()); END IF; END $$`
)

// ExecRepeatedly runs a statement on the primary in a loop until stop is called or the test ends.
func (p *ReplicaPair) ExecRepeatedly(statement string) (stop func()) {
	ctx, cancel := context.WithCancel(p.tb.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for backoff.Sleep(ctx, pollInterval) {
			_, _ = p.primary.Exec(context.WithoutCancel(ctx), statement) // Errors are expected during a restart.
		}
	}()
	return func() { cancel(); <-done }
}

const pollInterval = 20 * time.Millisecond

func (p *ReplicaPair) replicateFrom(primary string) {
	pgtest.MustExec(p.tb, p.standby, "ALTER SYSTEM SET primary_conninfo = '"+primary+"'")
	pgtest.MustExec(p.tb, p.standby, "SELECT pg_reload_conf()")
}

// WaitUntil waits until a query on the primary returns true.
func (p *ReplicaPair) WaitUntil(condition string) {
	for !pgtest.QueryValue[bool](p.tb, p.primary, condition) {
		backoff.Sleep(p.tb.Context(), pollInterval)
	}
}
