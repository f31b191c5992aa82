package doctest_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	edge "github.com/claimonce/claimonce/adapters/http"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/postgres"
)

func TestHTTPPageShowsCompiledCode(t *testing.T) {
	t.Parallel()
	wantCompiled(t, "../../docs/http.md", "http_test.go", "../../examples/api/main.go",
		"../routers/chi_test.go", "../routers/echo_test.go", "../routers/gin_test.go")
}

func TestHTTPPageHasASectionForEachProblem(t *testing.T) {
	t.Parallel()
	files, _ := filepath.Glob("../../adapters/http/*.go")
	codes := regexp.MustCompile(`(?:final|retryable)\([\w.]+, "(\w+)"`).FindAllStringSubmatch(readCode(t, files...), -1)
	page := readCode(t, "../../docs/http.md")
	for _, code := range codes {
		if !strings.Contains(page, "\n### "+code[1]+"\n") {
			t.Errorf("got no section for %s, want one", code[1])
		}
	}
	if got := strings.Count(page, "\n### "); got != len(codes) {
		t.Errorf("got %d sections, want %d", got, len(codes))
	}
}

// The rest of this file compiles the blocks of http.md that examples/api does not have.

type Payment struct{ Cents int }

var errDeclined = errors.New("declined")

func _(e *edge.Edge, mux *http.ServeMux, charge func(context.Context, string, int) (string, error)) {
	pay := func(ctx context.Context, op *dedupe.Operation, p Payment) (string, error) {
		step, err := op.Begin(ctx, "charge")
		if err != nil {
			return "", err
		}
		id, err := charge(ctx, step.Key(), p.Cents)
		if errors.Is(err, errDeclined) {
			return "", edge.Fail(http.StatusPaymentRequired, "card_declined", "Try another card.")
		}
		return id, err
	}
	mux.Handle("POST /payments", edge.JSON(e, "pay", http.StatusCreated, pay))
}

func _(ctx context.Context, e *edge.Edge, findCharge reconcile.LookUp) error {
	runner, err := reconcile.New(e.Ledger(), "pay", findCharge, reconcile.Config{
		ProviderTimeout: 30 * time.Second, AskAfter: 2 * time.Minute,
	})
	if err != nil {
		return err
	}
	return runner.Run(ctx) // Run this beside your server.
}

func _(e *edge.Edge, mux *http.ServeMux, queueURL string) {
	accept := func(ctx context.Context, op *dedupe.Operation, p Payment) (int64, error) {
		return postgres.Tx(ctx, op, func(tx pgx.Tx) (id int64, err error) {
			err = tx.QueryRow(ctx, `INSERT INTO payments (tenant, key, cents) VALUES ($1, $2, $3) RETURNING id`,
				op.Key().Tenant, op.Key().ID, p.Cents).Scan(&id)
			if err != nil {
				return 0, err
			}
			body := fmt.Appendf(nil, `{"cents":%d}`, p.Cents) // Leave id out: it would differ after a failover.
			return id, outbox.Send(ctx, op, dedupe.Outgoing{To: queueURL, Key: op.Key().ID, Body: body})
		})
	}
	mux.Handle("POST /payments", edge.JSON(e, "accept-payment", http.StatusAccepted, accept))
}
