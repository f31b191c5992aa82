//go:build integration

package migrating

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
)

var (
	order   = Order{ID: "order-17", Cents: 4200}
	message = consumertest.Message("", order)
)

// A fakeBank ignores idempotency keys. The old code calls its method Charge, and the worker its server.
type fakeBank struct {
	server   *httptest.Server
	charges  atomic.Int32
	declines atomic.Bool
	rejects  atomic.Bool
	oldErr   error // what the old code gets
}

func (b *fakeBank) Charge(context.Context, Order) error {
	if b.declines.Load() {
		return ErrCardDeclined
	}
	b.charges.Add(1)
	return b.oldErr
}

func (b *fakeBank) ServeHTTP(w http.ResponseWriter, _ *http.Request) {
	if b.rejects.Load() {
		http.Error(w, "unknown field", http.StatusBadRequest)
		return
	}
	if b.declines.Load() {
		_, _ = fmt.Fprint(w, `{"status":"declined"}`)
		return
	}
	_, _ = fmt.Fprintf(w, `{"id":"ch_%d","status":"succeeded"}`, b.charges.Add(1))
}

func newService(t *testing.T) (*Service, *fakeBank) {
	t.Helper()
	bank := &fakeBank{}
	bank.server = httptest.NewServer(bank)
	t.Cleanup(bank.server.Close)
	db := pgtest.OpenPool(t, pgxpool.New, pgtest.NewSchemaURL(t))
	pgtest.MustExec(t, db, `CREATE TABLE payments (order_id text PRIMARY KEY, state text NOT NULL)`)
	pgtest.MustExec(t, db, statementOfGuide(t, "ALTER TABLE"))
	return &Service{db: db, oldGateway: bank, gateway: &Gateway{bank.server.URL, bank.server.Client()}}, bank
}

func statementOfGuide(t *testing.T, prefix string) string {
	t.Helper()
	guide, err := os.ReadFile("../../../docs/migrating.md")
	statement := regexp.MustCompile(prefix + `[^;]+;`).Find(guide)
	if statement == nil {
		t.Fatalf("the guide has no %s: %v", prefix, err)
	}
	return string(statement)
}

func want(t *testing.T, s *Service, bank *fakeBank, state string, charges int32) {
	t.Helper()
	got := pgtest.QueryValue[string](t, s.db, `SELECT state FROM payments`)
	if got != state || bank.charges.Load() != charges {
		t.Errorf("the row is %s after %d charges, want %s after %d", got, bank.charges.Load(), state, charges)
	}
}

func TestNoCrashChargesTwiceOrCompletesUnpaid(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		s, bank := newService(t) // Your helper empties the table, and starts an httptest server that counts charges.
		m := consumertest.Message("", `{"order_id": "order-17", "cents": 4200}`)
		status := w.Run(s.config(), m, m)
		switch charges := bank.charges.Load(); {
		case status == consumertest.Completed && charges == 1:
		case status == consumertest.Unknown && charges <= 1: // An operator decides.
		default:
			t.Errorf("%s after %d charges", status, charges)
		}
	})
}

func TestDeclineReachesTheRow(t *testing.T) {
	t.Parallel()
	s, bank := newService(t)
	bank.declines.Store(true)
	if status := consumertest.New(t).Run(s.config(), message); status != consumertest.Completed {
		t.Errorf("got %s, want completed", status)
	}
	want(t, s, bank, "declined", 0)
}

func TestOutageNeedsNoOperator(t *testing.T) {
	t.Parallel()
	s, bank := newService(t)
	w := consumertest.New(t)
	s.gateway.URL = "http://127.0.0.1:1"
	if status := w.Run(s.config(), message); status != consumertest.Waiting {
		t.Errorf("got %s, want it to wait", status)
	}
	s.gateway.URL = bank.server.URL
	w.Run(s.config(), message)
	want(t, s, bank, "paid", 1)
}

func TestRowThatWasSettledByHandIsNotCharged(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"paid", "canceled"} {
		s, bank := newService(t)
		pgtest.MustExec(t, s.db, `INSERT INTO payments VALUES ('order-17', $1, now())`, state)
		if status := consumertest.New(t).Run(s.config(), message); status != consumertest.Unknown {
			t.Errorf("got %s, want it left to an operator", status)
		}
		want(t, s, bank, state, 0)
	}
}

func TestBadRequestIsNoDecline(t *testing.T) {
	t.Parallel()
	s, bank := newService(t)
	w := consumertest.New(t)
	bank.rejects.Store(true)
	if status := w.Run(s.config(), message); status != consumertest.DeadLettered {
		t.Errorf("got %s, want a dead letter", status)
	}
	want(t, s, bank, "pending", 0)
	bank.rejects.Store(false)
	w.Run(s.config(), message)
	want(t, s, bank, "paid", 1)
}

func TestFailedUpdateAfterTheChargeNeedsNoOperator(t *testing.T) {
	t.Parallel()
	s, bank := newService(t)
	pgtest.MustExec(t, s.db, `CREATE SEQUENCE tries;
		ALTER TABLE payments ADD CHECK (CASE WHEN state = 'paid' THEN nextval('tries') > 1 ELSE true END)`)
	w := consumertest.New(t)
	if w.Run(s.config(), message); w.Outcomes[0].Runs != 2 {
		t.Errorf("got %+v, want two runs", w.Outcomes[0])
	}
	want(t, s, bank, "paid", 1)
}

func TestRowOfTheOldCodeIsNeverChargedAgain(t *testing.T) {
	t.Parallel()
	findsNothing := func(context.Context, reconcile.Query) (string, bool, error) { return "", false, nil }
	for name, recovery := range map[string]dedupe.Recovery{
		"AtMostOnce": dedupe.AtMostOnce(), "SameKey": dedupe.SameKey(24 * time.Hour),
		"Lookup": reconcile.Lookup(time.Minute, reconcile.Step("charge", findsNothing)),
	} {
		for state, c := range map[string]struct {
			oldErr  error
			charges int32
			status  consumertest.Status
		}{
			"paid":     {nil, 1, consumertest.Completed},
			"declined": {nil, 0, consumertest.Completed},
			"pending":  {context.DeadlineExceeded, 1, consumertest.Unknown},
		} {
			t.Run(name+" "+state, func(t *testing.T) {
				s, bank := newService(t)
				bank.oldErr = c.oldErr
				bank.declines.Store(state == "declined")
				_ = s.Charge(t.Context(), order)
				bank.declines.Store(false)
				cfg := s.config()
				cfg.Recovery = recovery
				if status := consumertest.New(t).Run(cfg, message); status != c.status {
					t.Errorf("got %s, want %s", status, c.status)
				}
				want(t, s, bank, state, c.charges)
			})
		}
	}
}

func TestUnpaidRowCanBeHandedToTheWorker(t *testing.T) {
	t.Parallel()
	s, bank := newService(t)
	pgtest.MustExec(t, s.db, `INSERT INTO payments VALUES ('order-17', 'pending')`)
	pgtest.MustExec(t, s.db, statementOfGuide(t, "UPDATE payments SET claimed_at"))
	consumertest.New(t).Run(s.config(), message)
	want(t, s, bank, "paid", 1)
}

func TestHTTPRouteSkipsWhatTheWorkerHasBegun(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		s, bank := newService(t)
		w.Run(s.config(), message)
		if err := s.Charge(t.Context(), order); err != nil || bank.charges.Load() > 1 {
			t.Errorf("got %d charges and %v, want at most one", bank.charges.Load(), err)
		}
	})
}

func TestRowOutlastsItsRecord(t *testing.T) {
	t.Parallel()
	s, bank := newService(t)
	consumertest.New(t).Run(s.config(), message)
	pgtest.MustExec(t, s.db, `UPDATE payments SET claimed_at = claimed_at - interval '29 days'`)
	consumertest.New(t).Run(s.config(), message) // This worker has no records.
	want(t, s, bank, "paid", 1)
}
