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
	"github.com/claimonce/claimonce/internal/retry"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/postgres/internal/pooltest"
	"github.com/claimonce/claimonce/store/storetest"
)

// A payer is a provider that ignores idempotency keys, so only the record keeps it from paying twice.
type payer struct{ payments int }

func (p *payer) pay(context.Context, *dedupe.Operation) (int64, error) {
	p.payments++
	return 1, nil
}

func (p *payer) payInStep(ctx context.Context, op *dedupe.Operation) (int64, error) {
	return ledgertest.InStep(ctx, op, "pay", func(context.Context, string) (int64, error) { return p.pay(ctx, op) })
}

// process returns the bank as another process sees it. Its ledger soon gives up on an outcome that it cannot write.
func process(t *testing.T, pool *pgxpool.Pool, recovery dedupe.Recovery, cfg dedupe.Config) bank {
	t.Helper()
	ledgertest.Tuning(&cfg).OutcomeTimeout, cfg.Logger = time.Second, slog.New(slog.DiscardHandler)
	store := postgres.New(pool)
	return bank{pool, store, ledgertest.NewLedger(t, store, recovery, cfg)}
}

// try is do for a caller that stops waiting.
func (b bank) try(t *testing.T, patience time.Duration, h handler) error {
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	_, err := ledgertest.Do(ctx, b.ledger, key, []byte(`{}`), h)
	return err
}

func TestFailoverToAStandbyThatWasCutOffPaysOnce(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		interrupt, settings string
		pooler              bool
	}{
		"the store's timeout":  {interrupt: "SELECT"},
		"cancel":               {interrupt: pooltest.Cancel},
		"cancel and PgBouncer": {interrupt: pooltest.Cancel, pooler: true},
		"cancel in silence":    {interrupt: pooltest.Cancel, settings: "&client_min_messages=error"},
		"local commits":        {interrupt: pooltest.Cancel, settings: "&synchronous_commit=local"},
		"terminate":            {interrupt: pooltest.Terminate},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			pair, provider := pooltest.NewPair(t), payer{}
			at := func(address string) bank {
				return process(t, pooltest.Connect(t, address), dedupe.AtMostOnce(), dedupe.Config{})
			}
			address := pair.Primary + c.settings
			if c.pooler {
				address = pgtest.Bouncer(t, address)
			}
			bankOn(t, pooltest.Connect(t, pair.Primary))
			pair.Cut()
			pair.Repeat(c.interrupt)
			if at(address).try(t, 15*time.Second, provider.pay) == nil {
				t.Error("got a success without the standby")
			}
			pair.Until(`SELECT count(*) = 0 FROM pg_stat_activity WHERE wait_event = 'SyncRep'`) // No session leaks.
			pair.Promote()
			_, err := at(pair.Standby).do(t, key, provider.pay)
			if err != nil || provider.payments != 1 {
				t.Errorf("got %d payments and error %v, want 1 payment", provider.payments, err)
			}
		})
	}
}

func TestBeginWaitsForTheStandby(t *testing.T) {
	t.Parallel()
	pair := pooltest.NewPair(t)
	b := process(t, bankOn(t, pooltest.Connect(t, pair.Primary)).pool, dedupe.AtMostOnce(), dedupe.Config{})
	var provider payer
	_, err := b.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		pair.Cut()
		stop := pair.Repeat(pooltest.Cancel)
		short, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		if _, err := provider.payInStep(short, op); err == nil || provider.payments > 0 {
			t.Error("the step may begin, although the standby lacks its mark")
		}
		stop()
		pair.Reconnect()
		return 1, nil
	})
	wantErr(t, err, dedupe.ErrOutcomePending) // The step did not run, so the handler's success does not count.
}

func TestCommitIsNoSuccessUntilTheStandbyHasIt(t *testing.T) {
	t.Parallel()
	onBothDrivers(t, func(t *testing.T, book booker) {
		t.Parallel()
		pair := pooltest.NewPair(t)
		first := bankOn(t, pooltest.Connect(t, pair.Primary))
		b := process(t, first.pool, dedupe.AtLeastOnce(), transactional)
		stop := pair.Repeat(pooltest.Cancel)
		ctx, leave := context.WithCancel(t.Context())
		defer leave()
		result := make(chan error, 1)
		go func() {
			_, err := ledgertest.Do(ctx, b.ledger, key, []byte(`{}`), book(b, func() error { pair.Cut(); return nil }))
			result <- err
		}()
		pair.Until(`SELECT count(*) = 1 FROM entries`)
		if leave(); <-result == nil {
			t.Error("got a success without the standby")
		}
		if _, err := first.do(t, key, book(first, succeed)); err == nil {
			t.Error("another process replayed a success without the standby")
		}
		stop()
		pair.Reconnect()
		_, err := first.do(t, key, book(first, succeed))
		wantErr(t, err, nil)
		pair.Promote()
		bank{pool: pooltest.Connect(t, pair.Standby)}.wantEntries(t, 1)
	})
}

// After a restart, the primary shows the commits that were still waiting.
func TestMessagesAreNotSentUntilTheStandbyHasThem(t *testing.T) {
	t.Parallel()
	pair, sent, message := pooltest.NewPair(t), 0, store.Outgoing{To: "entries"}
	b := process(t, bankOn(t, pooltest.Connect(t, pair.Primary)).pool, dedupe.AtLeastOnce(), dedupe.Config{
		Sender: outbox.SendFunc(func(context.Context, store.Dispatch) error { sent++; return nil }),
	})
	send := func(tx pgx.Tx) error { return postgres.SendTx(t.Context(), b.ledger, tx, key, message) }
	pair.Cut()
	stop := pair.Repeat(pooltest.Crash)
	_ = pgx.BeginFunc(t.Context(), b.pool, send)
	stop()
	for b.pool.Ping(t.Context()) != nil {
		retry.Sleep(t.Context(), 50*time.Millisecond)
	}
	b.pool.Reset()
	stop = pair.Repeat(pooltest.Cancel)
	eager := ledgertest.Engine(b.ledger).Tuned(engine.Tuning{RelayEvery: 1}.Derive(time.Minute))
	relay, err := outbox.NewRelay((*dedupe.Ledger)(eager), key.Operation)
	wantErr(t, err, nil)
	if flushErr, passErr := outbox.Flush(t.Context(), b.ledger, key), relay.Pass(t.Context()); sent != 0 {
		t.Errorf("got %d messages and the errors %v and %v, want no message", sent, flushErr, passErr)
	}
	if err := pgx.BeginFunc(t.Context(), b.pool, send); err == nil || errors.Is(err, outbox.ErrDuplicate) {
		t.Errorf("the same work again: got %v, want an error that does not call it done", err)
	}
	stop()
	pair.Reconnect()
	wantErr(t, pgx.BeginFunc(t.Context(), b.pool, send), outbox.ErrDuplicate)
	if err := outbox.Flush(t.Context(), b.ledger, key); err != nil || sent != 1 {
		t.Errorf("got %d messages and error %v, want 1 message", sent, err)
	}
}

// afterClaim is a pgx.QueryTracer that calls a function when an INSERT has been answered.
type afterClaim func()

func (afterClaim) TraceQueryStart(ctx context.Context, _ *pgx.Conn, q pgx.TraceQueryStartData) context.Context {
	return context.WithValue(ctx, isClaim{}, strings.Contains(q.SQL, "INSERT INTO"))
}

func (f afterClaim) TraceQueryEnd(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryEndData) {
	if ctx.Value(isClaim{}) == true {
		f()
	}
}

type isClaim struct{}

func TestPromotedStandbyDoesNotConfirmTheOldPrimarysWrite(t *testing.T) {
	t.Parallel()
	pair := pooltest.NewPair(t)
	bankOn(t, pooltest.Connect(t, pair.Primary))
	pair.Cut()
	pair.Repeat(pooltest.Cancel)
	var pool *pgxpool.Pool
	standby, promoted := pooltest.Connect(t, pair.Standby), false
	pool = pooltest.Connect(t, pair.Primary, func(cfg *pgxpool.Config) {
		cfg.ConnConfig.Tracer = afterClaim(sync.OnceFunc(func() { pair.Promote(); promoted = true; pool.Reset() }))
		cfg.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
			if promoted {
				c.Host = standby.Config().ConnConfig.Host
			}
			return nil
		}
	})
	b := process(t, pool, dedupe.AtMostOnce(), dedupe.Config{})
	_, err := b.do(t, key, func(context.Context, *dedupe.Operation) (int64, error) {
		if pgtest.Value[int](t, standby, `SELECT count(*) FROM claimonce_records`) != 1 {
			t.Error("the handler runs, although the new primary lacks its claim")
		}
		return 1, nil
	})
	wantErr(t, err, nil)
}

func TestStoreKeepsTheContractWithAStandby(t *testing.T) {
	pair := pooltest.NewPair(t)
	b := bankOn(t, pooltest.Connect(t, pair.Primary))
	storetest.Run(t, storetest.Rig{Open: func() (store.Store, error) { return b.store, nil }})

	b.put(t, store.Record{Key: key, State: store.StateCompleted})
	for _, address := range []string{pair.Primary, pair.Standby} {
		reader := pooltest.Connect(t, address+"&role=pg_read_all_data&default_transaction_read_only=on")
		_, err := postgres.New(reader).Load(t.Context(), key)
		wantErr(t, err, nil)
	}
}
