//go:build integration

package postgres_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/ledgertest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/postgres/audittrail"
	"github.com/claimonce/claimonce/store/postgres/internal/pooltest"
)

func TestEveryReadLeavesAConnectionThatTurnedReadOnly(t *testing.T) {
	t.Parallel()
	b, ctx := newBank(t), t.Context()
	_, err := audittrail.Migrate(ctx, b.pool)
	wantErr(t, err, nil)
	trail := audittrail.New(b.pool)
	list := func(q store.Query) func() error {
		return func() error { return errOf(b.store.List(ctx, q)) }
	}
	for name, read := range map[string]func() error{
		"a relay's list":      list(store.Query{Relay: true}),
		"a reconciler's list": list(store.Query{Attention: true}),
		"a scan":              list(store.Query{}),
		"whole records":       list(store.Query{Whole: true}),
		"a record":            func() error { return errOf(b.store.Load(ctx, key)) },
		"the size":            func() error { return errOf(b.store.Size(ctx)) },
		"the check":           func() error { return b.store.Check(ctx) },
		"the trail":           func() error { return errOf(trail.HistoryByHash(ctx, "", "book", key.Hash())) },
		"the trail's check":   func() error { return trail.Check(ctx) },
	} {
		wantErr(t, read(), nil)
		b.onEachConnection(t, `SET default_transaction_read_only = on`)
		wantErr(t, read(), nil)
		if pgtest.Value[string](t, b.pool, `SHOW transaction_read_only`) == "on" {
			t.Errorf("%s: the pool has kept a read-only connection", name)
			b.pool.Reset()
		}
	}
}

func errOf[T any](_ T, err error) error { return err }

func TestReaderMayStayOnAReadOnlyServer(t *testing.T) {
	t.Parallel()
	b := newBank(t)
	b.put(t, store.Record{Key: key, State: store.StateCompleted})
	reader := postgres.New(pooltest.Connect(t, b.pool.Config().ConnString()+"&default_transaction_read_only=on"))
	if rec, err := reader.Load(t.Context(), key); err != nil || rec.State != store.StateCompleted {
		t.Errorf("got state %v and error %v, want the completed record", rec.State, err)
	}
}

func TestRelayFollowsASwitchoverToTheStandby(t *testing.T) {
	t.Parallel()
	pair, sent := pooltest.NewPair(t), 0
	cfg := dedupe.Config{Sender: outbox.SendFunc(func(context.Context, store.Dispatch) error { sent++; return nil })}
	b := process(t, bankOn(t, pooltest.Connect(t, pair.Either)).pool, dedupe.AtLeastOnce(), cfg)
	eager := ledgertest.Engine(b.ledger).Tuned(engine.Tuning{RelayEvery: 1}.Derive(time.Minute))
	relay, err := outbox.NewRelay((*dedupe.Ledger)(eager), key.Operation)
	wantErr(t, err, nil)
	wantErr(t, relay.Pass(t.Context()), nil)

	pair.Demote()
	if relay.Pass(t.Context()) == nil {
		t.Error("got no error while no server can write")
	}
	pair.Promote()
	producer := process(t, pooltest.Connect(t, pair.Either), dedupe.AtLeastOnce(), cfg)
	wantErr(t, pgx.BeginFunc(t.Context(), producer.pool, func(tx pgx.Tx) error {
		return postgres.SendTx(t.Context(), producer.ledger, tx, key, store.Outgoing{To: "entries"})
	}), nil)
	if err := relay.Pass(t.Context()); err != nil || sent != 1 {
		t.Errorf("got %d messages and error %v, want 1 message", sent, err)
	}
}
