//go:build integration

package postgres_test

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/std/backoff"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/postgres/internal/pooltest"
	"github.com/claimonce/claimonce/store/storetest"
)

// A payer is a fake payment provider that ignores idempotency keys, so only the record prevents a double payment.
type payer struct{ payments int }

func (p *payer) pay(context.Context, *dedupe.Operation) (int64, error) {
	p.payments++
	return 1, nil
}

func (p *payer) payInStep(ctx context.Context, op *dedupe.Operation) (int64, error) {
	return dedupetest.RunAsOnlyStep(ctx, op, "pay", func(context.Context, string) (int64, error) {
		return p.pay(ctx, op)
	})
}

// newProcess simulates a separate process by creating a new store and client on pool. The client has a short outcome
// timeout, so it gives up quickly if it cannot write an outcome.
func newProcess(t *testing.T, pool *pgxpool.Pool, recovery dedupe.Recovery, cfg dedupe.Config) fixture {
	t.Helper()
	dedupetest.EngineTimeoutsOf(&cfg).OutcomeTimeout, cfg.Logger = time.Second, slog.New(slog.DiscardHandler)
	store := postgres.New(pool)
	return fixture{pool, store, dedupetest.NewClient(t, store, recovery, cfg)}
}

// doWithTimeout is like do, but with a timeout.
func (b fixture) doWithTimeout(t *testing.T, patience time.Duration, h handler) error {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	_, err := dedupetest.Do(ctx, b.client, key, []byte(`{}`), h)
	return err
}

func TestFailoverToDisconnectedStandbyPaysOnce(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for name, c := range map[string]struct {
		interrupt, settings string
		pooler              bool
	}{
		"store timeout":        {interrupt: "SELECT"},
		"cancel":               {interrupt: pooltest.CancelSyncWaitsSQL},
		"cancel via PgBouncer": {interrupt: pooltest.CancelSyncWaitsSQL, pooler: true},
		"cancel, no warning":   {interrupt: pooltest.CancelSyncWaitsSQL, settings: "&client_min_messages=error"},
		"local commits":        {interrupt: pooltest.CancelSyncWaitsSQL, settings: "&synchronous_commit=local"},
		"terminate":            {interrupt: pooltest.TerminateSyncWaitsSQL},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pair, provider := pooltest.NewReplicaPair(t), payer{}
			at := func(address string) fixture {
				return newProcess(t, pooltest.Connect(t, address), dedupe.AtMostOnce(), dedupe.Config{})
			}
			address := pair.PrimaryURL + c.settings
			if c.pooler {
				address = pgtest.StartPgBouncer(t, address)
			}
			fixtureOn(t, pooltest.Connect(t, pair.PrimaryURL))
			pair.DisconnectStandby()
			pair.ExecRepeatedly(c.interrupt)
			if at(address).doWithTimeout(t, 15*time.Second, provider.pay) == nil {
				t.Error("the operation succeeded while the standby was disconnected")
			}
			// No session may be left waiting for replication.
			pair.WaitUntil(`SELECT count(*) = 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep'`)
			pair.Promote()
			_, err := at(pair.StandbyURL).do(t, key, provider.pay)
			if err != nil || provider.payments != 1 {
				t.Errorf("got %d payments and error %v, want 1 payment", provider.payments, err)
			}
		})
	}
}

func TestStepDoesNotRunUntilItsStartIsReplicated(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	pair := pooltest.NewReplicaPair(t)
	b := newProcess(t, fixtureOn(t, pooltest.Connect(t, pair.PrimaryURL)).pool, dedupe.AtMostOnce(), dedupe.Config{})
	var provider payer
	_, err := b.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		pair.DisconnectStandby()
		stop := pair.ExecRepeatedly(pooltest.CancelSyncWaitsSQL)
		short, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		if _, err := provider.payInStep(short, op); err == nil || provider.payments > 0 {
			t.Error("the step was allowed to run before its start was replicated to the standby")
		}
		stop()
		pair.ReconnectStandby()
		return 1, nil
	})
	wantErr(t, err, dedupe.ErrOutcomeUnknown) // The step did not run, so the handler's success does not count.
}

func TestCommitDoesNotReportSuccessUntilReplicated(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	onBothDrivers(t, func(t *testing.T, book booker) {
		t.Parallel()
		pair := pooltest.NewReplicaPair(t)
		first := fixtureOn(t, pooltest.Connect(t, pair.PrimaryURL))
		b := newProcess(t, first.pool, dedupe.AtLeastOnce(), transactional)
		stop := pair.ExecRepeatedly(pooltest.CancelSyncWaitsSQL)
		ctx, leave := context.WithCancel(t.Context())
		defer leave()
		result := make(chan error, 1)
		go func() {
			_, err := dedupetest.Do(ctx, b.client, key, []byte(`{}`), book(b, func() error {
				pair.DisconnectStandby()
				return nil
			}))
			result <- err
		}()
		pair.WaitUntil(`SELECT count(*) = 1 FROM entries`)
		if leave(); <-result == nil {
			t.Error("the operation succeeded while the standby was disconnected")
		}
		if _, err := first.do(t, key, book(first, succeed)); err == nil {
			t.Error("another process replayed the result before it was replicated to the standby")
		}
		stop()
		pair.ReconnectStandby()
		_, err := first.do(t, key, book(first, succeed))
		wantErr(t, err, nil)
		pair.Promote()
		fixture{pool: pooltest.Connect(t, pair.StandbyURL)}.wantEntries(t, 1)
	})
}

// When the primary restarts, commits that were still waiting for the standby become visible even though they have not
// been replicated.
func TestOutboxMessagesAreNotSentUntilReplicated(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	pair, sent, message := pooltest.NewReplicaPair(t), 0, store.OutboxMessage{To: "entries", Key: "e-1"}
	b := newProcess(t, fixtureOn(t, pooltest.Connect(t, pair.PrimaryURL)).pool, dedupe.AtLeastOnce(), dedupe.Config{
		Sender: outbox.SendFunc(func(context.Context, store.OutboxBatch) error { sent++; return nil }),
	})
	send := func(tx pgx.Tx) error { return postgres.SendTx(t.Context(), b.client, tx, key, message) }
	pair.DisconnectStandby()
	stop := pair.ExecRepeatedly(pooltest.CrashServerSQL)
	_ = pgx.BeginFunc(t.Context(), b.pool, send)
	stop()
	for b.pool.Ping(t.Context()) != nil {
		backoff.Sleep(t.Context(), 50*time.Millisecond)
	}
	b.pool.Reset()
	stop = pair.ExecRepeatedly(pooltest.CancelSyncWaitsSQL)
	eager := dedupetest.WithRelayInterval(b.client, 1)
	relay, err := outbox.NewRelay(eager, key.Operation)
	wantErr(t, err, nil)
	if flushErr, passErr := outbox.Flush(t.Context(), b.client, key), relay.RunOnce(t.Context()); sent != 0 {
		t.Errorf("got %d messages and errors %v and %v, want no messages", sent, flushErr, passErr)
	}
	if err := pgx.BeginFunc(t.Context(), b.pool, send); err == nil || errors.Is(err, outbox.ErrDuplicate) {
		t.Errorf("repeated SendTx: got %v, want an error other than ErrDuplicate", err)
	}
	stop()
	pair.ReconnectStandby()
	wantErr(t, pgx.BeginFunc(t.Context(), b.pool, send), outbox.ErrDuplicate)
	if err := outbox.Flush(t.Context(), b.client, key); err != nil || sent != 1 {
		t.Errorf("got %d messages and error %v, want 1 message", sent, err)
	}
}

// afterClaim is a pgx.QueryTracer that calls the function after each INSERT returns.
type afterClaim func()

func (afterClaim) TraceQueryStart(ctx context.Context, _ *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	return context.WithValue(ctx, isClaim{}, strings.Contains(q.SQL, "INSERT INTO"))
}

func (c afterClaim) TraceQueryEnd(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryEndData) {
	if ctx.Value(isClaim{}) == true {
		c()
	}
}

type isClaim struct{}

func TestPromotedStandbyDoesNotConfirmWriteToOldPrimary(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	pair := pooltest.NewReplicaPair(t)
	fixtureOn(t, pooltest.Connect(t, pair.PrimaryURL))
	pair.DisconnectStandby()
	pair.ExecRepeatedly(pooltest.CancelSyncWaitsSQL)
	var pool *pgxpool.Pool
	standby, promoted := pooltest.Connect(t, pair.StandbyURL), false
	pool = pooltest.Connect(t, pair.PrimaryURL, func(cfg *pgxpool.Config) {
		cfg.ConnConfig.Tracer = afterClaim(sync.OnceFunc(func() { pair.Promote(); promoted = true; pool.Reset() }))
		cfg.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
			if promoted {
				c.Host = standby.Config().ConnConfig.Host
			}
			return nil
		}
	})
	b := newProcess(t, pool, dedupe.AtMostOnce(), dedupe.Config{})
	_, err := b.do(t, key, func(context.Context, *dedupe.Operation) (int64, error) {
		if pgtest.QueryValue[int](t, standby, `SELECT count(*) FROM claimonce_records`) != 1 {
			t.Error("the handler ran even though its claim is missing from the new primary")
		}
		return 1, nil
	})
	wantErr(t, err, nil)
}

func TestStorePassesConformanceTestsWithStandby(t *testing.T) {
	basetest.SkipIfShort(t)
	pair := pooltest.NewReplicaPair(t)
	b := fixtureOn(t, pooltest.Connect(t, pair.PrimaryURL))
	storetest.Run(t, storetest.Harness{Open: func() (store.Store, error) { return b.store, nil }})

	b.put(t, store.Record{Key: key, State: store.StateCompleted})
	for _, address := range []string{pair.PrimaryURL, pair.StandbyURL} {
		reader := pooltest.Connect(t, address+"&role=pg_read_all_data&default_transaction_read_only=on")
		_, err := postgres.New(reader).Load(t.Context(), key)
		wantErr(t, err, nil)
	}
}

// An outage is a fixture for tests that disconnect the standby. Its observer has a separate pool, so the test can still
// query the primary while the store's connections are blocked.
type outage struct {
	*pooltest.ReplicaPair
	fixture

	observer fixture
}

func newOutage(t *testing.T, recovery dedupe.Recovery, cfg dedupe.Config) outage {
	t.Helper()
	pair := pooltest.NewReplicaPair(t)
	o := outage{ReplicaPair: pair, observer: fixtureOn(t, pooltest.Connect(t, pair.PrimaryURL))}
	o.fixture = newProcess(t, pooltest.Connect(t, pair.PrimaryURL), recovery, cfg)
	return o
}

// await waits until the records on the primary satisfy the SQL condition, and fails the test after a minute.
func (o outage) await(t *testing.T, condition string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for !pgtest.QueryValue[bool](t, o.observer.pool, `SELECT coalesce(`+condition+`, false) FROM claimonce_records`) {
		if !backoff.Sleep(ctx, 20*time.Millisecond) {
			t.Fatalf("timed out waiting for the records to satisfy %s", condition)
		}
	}
}

// reconnectAfterOutcome calls run and reconnects the standby only after the handler's outcome is written to the
// primary.
func (o outage) reconnectAfterOutcome(t *testing.T, run func()) {
	t.Helper()
	var caller sync.WaitGroup
	caller.Go(run)
	o.await(t, `bool_and(state <> 'in_progress')`)
	o.ReconnectStandby()
	caller.Wait()
}

func TestResultIsStoredAfterUnreplicatedLeaseRenewal(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	cfg := dedupetest.WithEngineTimeouts(dedupe.Config{}, engine.Timeouts{RenewInterval: time.Second})
	o, provider := newOutage(t, dedupe.AtMostOnce(), cfg), payer{}
	revision := func() string {
		return pgtest.QueryValue[string](t, o.observer.pool, `SELECT record ->> 'revision' FROM claimonce_records`)
	}
	o.reconnectAfterOutcome(t, func() {
		_, _ = o.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
			o.DisconnectStandby()
			for before := revision(); revision() == before; {
				backoff.Sleep(t.Context(), 20*time.Millisecond)
			}
			return provider.pay(ctx, op)
		})
	})
	if got, err := o.do(t, key, provider.pay); got != 1 || err != nil || provider.payments != 1 {
		t.Errorf("got result %d, error %v and %d payments, want a replay", got, err, provider.payments)
	}
}

func TestStepIsRetriedIfItsStartWasNotReplicated(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	o, provider := newOutage(t, dedupetest.RecoveryWithoutLookups(), dedupe.Config{}), payer{}
	o.reconnectAfterOutcome(t, func() {
		_, _ = o.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
			o.DisconnectStandby()
			defer o.ExecRepeatedly(pooltest.CancelSyncWaitsSQL)()
			return provider.payInStep(ctx, op)
		})
	})
	if _, err := o.do(t, key, provider.payInStep); err != nil || provider.payments != 1 {
		t.Errorf("got error %v and %d payments, want 1 payment", err, provider.payments)
	}
}

func TestCanceledClaimIsReleasedWhileManyCallsWaitForStandby(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	o, provider := newOutage(t, dedupe.AtMostOnce(), dedupe.Config{}), payer{}
	o.DisconnectStandby()
	ctx, leave := context.WithCancel(t.Context())
	defer leave()
	var first, others sync.WaitGroup
	first.Go(func() { _, _ = dedupetest.Do(ctx, o.client, key, []byte(`{}`), provider.pay) })
	o.await(t, `count(*) = 1`)
	for i := range 40 {
		others.Go(func() { _, _ = o.do(t, nthKey(i), new(payer).pay) })
	}
	o.await(t, `count(*) > 8`) // more claims than the pool has connections
	leave()
	first.Wait()
	o.ReconnectStandby()
	others.Wait()
	if _, err := o.do(t, key, provider.pay); err != nil || provider.payments != 1 {
		t.Errorf("got error %v and %d payments, want 1 payment", err, provider.payments)
	}
}
