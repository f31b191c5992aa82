//go:build integration

package postgres_test

import (
	"net/http"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/adapters/idemhttp"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/testkit/idemhttptest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store/postgres"
	"github.com/claimonce/claimonce/store/postgres/internal/pooltest"
)

func newMigratedPool(t *testing.T) *pgxpool.Pool {
	t.Helper()
	pool := pooltest.Pool(t)
	if _, err := postgres.Migrate(t.Context(), pool); err != nil {
		t.Fatal(err)
	}
	return pool
}

func TestMiddlewarePassesResponseTestsOnPostgreSQL(t *testing.T) {
	t.Parallel()
	idemhttptest.RunResponseTests(t, postgres.New(newMigratedPool(t)))
}

func TestHandlerTransactionCommitsOnlyOnSuccessStatus(t *testing.T) {
	t.Parallel()
	pool := newMigratedPool(t)
	pgtest.MustExec(t, pool, "CREATE TABLE payments (status int)")
	store := postgres.New(pool)
	e, err := idemhttp.New(store, idemhttp.Config{
		SingleTenant: true,
		Dedupe: dedupetest.WithEngineTimeouts(dedupe.Config{Transactional: true},
			engine.Timeouts{MiddlewareTimeout: time.Hour}),
	})
	if err != nil {
		t.Fatal(err)
	}
	for status, later := range map[int]string{201: "201 replayed", 402: "402 replayed", 500: "500 retry"} {
		h := &idemhttptest.Harness{T: t, Middleware: e, Recovery: dedupe.AtLeastOnce()}
		h.Listen(h.ProtectedHandler(func(_ http.ResponseWriter, req *http.Request) {
			if _, err := postgres.Tx(req.Context(), idemhttp.Operation(req), func(tx pgx.Tx) (any, error) {
				return tx.Exec(req.Context(), "INSERT INTO payments VALUES ($1)", status)
			}); err != nil {
				t.Error(err)
			}
		}, idemhttptest.RespondingHandler(status, "")))
		h.Post(idemhttptest.WithKey(later[:3]))
		h.PostAndWantResponse(later, idemhttptest.WithKey(later[:3]))
	}
	if got := pgtest.QueryValue[string](t, pool, "SELECT array_agg(status)::text FROM payments"); got != "{201}" {
		t.Errorf("got rows %s, want {201}", got)
	}
}
