package gorm_test

import (
	"context"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	driver "gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store/postgres"
)

// newLedger returns a ledger with empty tables and the config of a worker that writes to it. GORM uses its own
// connection pool, as it would in an existing service.
func newLedger(t *testing.T, settings gorm.Config) (ledger, consumer.Config) {
	t.Helper()
	pool := pgtest.OpenPool(t, pgxpool.New, pgtest.NewSchemaURL(t))
	if _, err := postgres.Migrate(t.Context(), pool); err != nil {
		t.Fatal(err)
	}
	conns := stdlib.OpenDB(*pool.Config().ConnConfig)
	t.Cleanup(func() { _ = conns.Close() })
	db, err := gorm.Open(driver.New(driver.Config{Conn: conns}), &settings)
	if err != nil {
		t.Fatal(err)
	}
	if err := db.AutoMigrate(&Entry{}, &Fee{}); err != nil {
		t.Fatal(err)
	}
	l := ledger{db}
	return l, consumer.Config{
		Operation: "book", Store: postgres.New(pool), Handler: consumer.JSON(l.book),
		Recovery: dedupe.AtLeastOnce(), Dedupe: dedupe.Config{Transactional: true},
	}
}

func (l ledger) wantRows(t *testing.T, table string, want int64) {
	t.Helper()
	var got int64
	if err := l.db.Table(table).Count(&got).Error; err != nil || got != want {
		t.Errorf("got %d %s and %v, want %d", got, table, err, want)
	}
}

func TestEntryIsBookedOnceDespiteCrashesAndDuplicates(t *testing.T) {
	t.Parallel()
	for name, settings := range map[string]gorm.Config{
		"default transactions":    {},
		"no default transactions": {SkipDefaultTransaction: true},
		"prepared statements":     {PrepareStmt: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
				l, cfg := newLedger(t, settings)
				w.UseConfiguredStore = true
				m := consumertest.Message("w-1", Entry{Amount: 80, Fees: []Fee{{Amount: 1}}})
				if got := w.Run(cfg, m, m); got != consumertest.Completed {
					t.Errorf("got %s, want completed", got)
				}
				l.wantRows(t, "entries", 1)
				l.wantRows(t, "fees", 1)
			})
		})
	}
}

func TestFailedAttemptNeverDuplicatesAnEntry(t *testing.T) {
	t.Parallel()
	errFailed := errors.New("failed")
	create := func(tx *gorm.DB) error { return tx.Create(&Entry{Amount: 80}).Error }
	for name, c := range map[string]struct {
		write func(tx *gorm.DB) error
		want  consumertest.Status
	}{
		"Create":      {create, consumertest.Completed},
		"Transaction": {func(tx *gorm.DB) error { return tx.Transaction(create) }, consumertest.Completed},
		"a Transaction that fails": {func(tx *gorm.DB) error {
			_ = tx.Transaction(func(tx *gorm.DB) error { return errors.Join(create(tx), errFailed) })
			return create(tx)
		}, consumertest.Completed},
		"Commit": {func(tx *gorm.DB) error { return errors.Join(create(tx), tx.Commit().Error) }, consumertest.Unknown},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			l, cfg := newLedger(t, gorm.Config{})
			cfg.Handler = consumer.JSON(func(ctx context.Context, op *dedupe.Operation, _ Entry) (int, error) {
				return gormTx(ctx, op, l.db, func(tx *gorm.DB) (int, error) {
					if err := c.write(tx); err != nil || op.Attempt() > 1 {
						return 0, err
					}
					return 0, errFailed
				})
			})
			w := consumertest.New(t)
			w.UseConfiguredStore = true
			if got := w.Run(cfg, consumertest.Message("w-1", Entry{})); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
			l.wantRows(t, "entries", 1)
		})
	}
}
