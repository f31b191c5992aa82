//go:build integration

package migrating

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/provider"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/store/postgres"
)

var (
	order      = Order{ID: "order-17", Account: "ann", Cents: 4200}
	message    = consumertest.Message("", order)
	recoveries = []string{"AtMostOnce", "SameKey", "Lookup"}
)

// A fakeBank is a payment provider that the worker calls over HTTP and the legacy code calls through Charge.
type fakeBank struct {
	honorsKeys   atomic.Bool
	loseResponse atomic.Bool            // if set, the response to the next charge is lost
	errorCode    atomic.Pointer[string] // if set, every request gets a 400 with this code
	oldErr       error                  // error that Charge returns to the legacy code
	charges      atomic.Int32
	keys         sync.Map
}

func (b *fakeBank) Charge(context.Context, Order) error {
	if b.errorCode.Load() != nil {
		return ErrCardDeclined
	}
	b.charges.Add(1)
	return b.oldErr
}

func (b *fakeBank) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if code := b.errorCode.Load(); code != nil {
		http.Error(w, fmt.Sprintf(`{"code":%q}`, *code), http.StatusBadRequest)
		return
	}
	if _, seen := b.keys.Swap(r.Header.Get("Idempotency-Key"), true); !seen || !b.honorsKeys.Load() {
		b.charges.Add(1)
	}
	if b.loseResponse.Swap(false) {
		w.WriteHeader(http.StatusGatewayTimeout)
		return
	}
	fmt.Fprint(w, `{"id":"ch_1","status":"succeeded"}`)
}

// recovery returns the named recovery. The bank honors idempotency keys only under SameKey, because otherwise its
// deduplication would mask repeated requests.
func (b *fakeBank) recovery(name string) dedupe.Recovery {
	switch name {
	case "SameKey":
		b.honorsKeys.Store(true)
		return dedupe.SameKey(24 * time.Hour)
	case "Lookup":
		find := func(_ context.Context, q reconcile.Query) (string, bool, error) {
			_, found := b.keys.Load(q.DownstreamKey)
			return "ch_1", found, nil
		}
		return reconcile.Lookup(time.Minute, reconcile.Step("charge", find))
	}
	return dedupe.AtMostOnce()
}

// newDatabase creates the service's tables. The ledger deliberately has no unique constraint, because one would mask
// duplicate entries.
func newDatabase(t *testing.T) *pgxpool.Pool {
	t.Helper()
	db := pgtest.OpenPool(t, pgxpool.New, pgtest.NewSchemaURL(t))
	if _, err := postgres.Migrate(t.Context(), db); err != nil {
		t.Fatal(err)
	}
	pgtest.MustExec(t, db, `CREATE TABLE payments (order_id text PRIMARY KEY, state text NOT NULL);
		CREATE TABLE ledger (order_id text, cents int);
		CREATE TABLE accounts AS SELECT 'ann' AS id, 0 AS balance;`+sqlFromGuide(t, "ALTER TABLE"))
	return db
}

func sqlFromGuide(t *testing.T, prefix string) string {
	t.Helper()
	guide, err := os.ReadFile("../../../docs/migrating-pending-rows.md")
	statement := regexp.MustCompile(prefix + `[^;]+;`).Find(guide)
	if statement == nil {
		t.Fatalf("no %s statement found in the guide: %v", prefix, err)
	}
	return string(statement)
}

// A testService is a Service with empty tables, a fake bank and a worker.
type testService struct {
	*Service

	t      *testing.T
	bank   *fakeBank
	worker *consumertest.Worker
}

func resetService(t *testing.T, db *pgxpool.Pool, w *consumertest.Worker) testService {
	t.Helper()
	pgtest.MustExec(t, db, `DELETE FROM payments; DELETE FROM ledger; UPDATE accounts SET balance = 10000`)
	bank := &fakeBank{}
	server := httptest.NewServer(bank)
	t.Cleanup(server.Close)
	w.UseConfiguredStore = true
	gateway := &Gateway{server.URL, provider.NewHTTPClient()}
	return testService{&Service{db: db, oldGateway: bank, gateway: gateway}, t, bank, w}
}

func newService(t *testing.T) testService {
	t.Helper()
	return resetService(t, newDatabase(t), consumertest.New(t))
}

func (s testService) run(cfg consumer.Config, o Order) consumertest.Status {
	s.t.Helper()
	cfg.Store = postgres.New(s.db)
	return s.worker.Run(cfg, consumertest.Message("", o))
}

func (s testService) wantRun(cfg consumer.Config, want consumertest.Status) {
	s.t.Helper()
	if got := s.run(cfg, order); got != want {
		s.t.Errorf("got %s, want %s", got, want)
	}
}

// effects summarizes all the side effects that the migration examples can have.
type effects struct {
	charges, bookings, debited int
	row                        string
}

var paidRow = effects{charges: 1, bookings: 1, row: "paid"}

func (s testService) effects() effects {
	s.t.Helper()
	e := effects{charges: int(s.bank.charges.Load())}
	err := s.db.QueryRow(s.t.Context(), `SELECT (SELECT count(*) FROM ledger), 10000 - balance,
		coalesce((SELECT state FROM payments), '') FROM accounts`).Scan(&e.bookings, &e.debited, &e.row)
	if err != nil {
		s.t.Fatal(err)
	}
	return e
}

func (s testService) wantEffects(want effects) {
	s.t.Helper()
	if got := s.effects(); got != want {
		s.t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestGuideCrashTestPasses(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	setUp := func(t *testing.T) (consumer.Config, func() (int, int)) {
		s := resetService(t, db, consumertest.New(t))
		cfg := s.unguardedConfig()
		cfg.Store = postgres.New(db)
		return cfg, func() (int, int) { return s.effects().charges, s.effects().bookings }
	}
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		cfg, count := setUp(t)      // Your helper empties the tables and starts a fake provider.
		w.UseConfiguredStore = true // cfg.Store must be a test database, prepared with postgres.Migrate.
		m := consumertest.Message("", `{"order_id": "order-17", "account": "ann", "cents": 4200}`)
		status := w.Run(cfg, m, m)
		switch charges, bookings := count(); {
		case status == consumertest.Completed && charges == 1 && bookings == 1:
		case status == consumertest.Unknown && charges <= 1 && bookings == 0: // Allow this only under AtMostOnce.
		default:
			t.Errorf("%s after %d charges and %d bookings", status, charges, bookings)
		}
	})
}

func TestProviderRecipesChargeAndBookOnceAfterAnyCrash(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	for name, recipe := range map[string]struct {
		config func(*Service) consumer.Config
		want   effects
	}{
		"no guard":    {(*Service).unguardedConfig, effects{charges: 1, bookings: 1}},
		"pending row": {(*Service).pendingRowConfig, paidRow},
	} {
		for _, recovery := range recoveries {
			t.Run(name+" "+recovery, func(t *testing.T) {
				consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
					s := resetService(t, db, w)
					cfg := recipe.config(s.Service)
					cfg.Store, cfg.Recovery = postgres.New(db), s.bank.recovery(recovery)
					status := w.Run(cfg, message, message)
					needsOperator := status == consumertest.Unknown && recovery == "AtMostOnce"
					switch got := s.effects(); {
					case status == consumertest.Completed && got == recipe.want:
					case needsOperator && got.charges <= 1 && got.bookings == 0:
					default:
						t.Errorf("got %s with %+v, want completed with %+v", status, got, recipe.want)
					}
				})
			})
		}
	}
}

func TestExistingProviderKeyChargesAndBooksOnceAfterAnyCrash(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	pgtest.MustExec(t, db, `ALTER TABLE ledger ADD UNIQUE (order_id)`)
	for name, prepare := range map[string]func(testService){
		"lost response": func(s testService) { s.bank.loseResponse.Store(true) },
		"paid by the old code": func(s testService) {
			if _, err := s.gateway.Charge(s.t.Context(), "charge-order-17", order); err != nil {
				s.t.Fatal(err)
			}
			pgtest.MustExec(s.t, db, `INSERT INTO ledger VALUES ('order-17', 4200)`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
				s := resetService(t, db, w)
				s.bank.honorsKeys.Store(true)
				prepare(s)
				s.wantRun(s.ownKeyConfig(), consumertest.Completed)
				s.wantEffects(effects{charges: 1, bookings: 1})
			})
		})
	}
}

func TestDebitIsBookedOnceAfterAnyCrash(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		s := resetService(t, db, w)
		s.wantRun(databaseOnlyConfig(), consumertest.Completed)
		s.wantRun(databaseOnlyConfig(), consumertest.Completed)
		s.wantEffects(effects{bookings: 1, debited: 4200})
	})
}

func TestRefusedDebitStaysRefusedAfterATopUp(t *testing.T) {
	t.Parallel()
	s := newService(t)
	for _, balance := range []int{0, 10000} {
		pgtest.MustExec(t, s.db, `UPDATE accounts SET balance = $1`, balance)
		s.wantRun(databaseOnlyConfig(), consumertest.Completed)
	}
	s.wantEffects(effects{})
}

func TestLegacyDebitIsNotRepeated(t *testing.T) {
	t.Parallel()
	s := newService(t)
	err := pgx.BeginFunc(t.Context(), s.db, func(tx pgx.Tx) error {
		_, err := debit(t.Context(), tx, order)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	s.wantRun(databaseOnlyConfig(), consumertest.Completed)
	s.wantEffects(effects{bookings: 1, debited: 4200})
}

func TestDebitSeesEntryCommittedWhileWaitingForLock(t *testing.T) {
	t.Parallel()
	s, ctx := newService(t), t.Context()
	book := func(tx pgx.Tx) error {
		_, err := debit(ctx, tx, order)
		return err
	}
	second := make(chan error, 1)
	err := pgx.BeginFunc(ctx, s.db, func(tx pgx.Tx) error {
		err := book(tx)
		go func() { second <- pgx.BeginFunc(ctx, s.db, book) }()
		for waiting := false; err == nil && !waiting && len(second) == 0; {
			err = tx.QueryRow(ctx, `SELECT EXISTS (SELECT FROM pg_locks
				WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))`).Scan(&waiting)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := <-second; err != nil {
		t.Fatal(err)
	}
	s.wantEffects(effects{bookings: 1, debited: 4200})
}

func TestUnfamiliarErrorCodeIsNeitherRetriedNorDeclined(t *testing.T) {
	t.Parallel()
	s := newService(t)
	s.bank.errorCode.Store(new("capture_timed_out"))
	s.wantRun(s.pendingRowConfig(), consumertest.Unknown)
	s.wantEffects(effects{row: "pending"})
}

func TestReusedKeyIsNotADecline(t *testing.T) {
	t.Parallel()
	s := newService(t)
	s.bank.errorCode.Store(new("key_reused"))
	s.wantRun(s.pendingRowConfig(), consumertest.Unknown)
	s.wantEffects(effects{row: "pending"})
}

func TestUncaughtDeclineIsDeadLettered(t *testing.T) {
	t.Parallel()
	s := newService(t)
	s.bank.errorCode.Store(new("card_declined"))
	s.wantRun(s.unguardedConfig(), consumertest.DeadLettered)
	s.wantEffects(effects{})
}

func TestDeclineIsRecordedInPaymentRow(t *testing.T) {
	t.Parallel()
	s := newService(t)
	s.bank.errorCode.Store(new("card_declined"))
	s.wantRun(s.pendingRowConfig(), consumertest.Completed)
	s.wantEffects(effects{row: "declined"})
}

func TestWorkerRecoversFromOutageWithoutOperator(t *testing.T) {
	t.Parallel()
	s := newService(t)
	url := s.gateway.URL
	s.gateway.URL = "http://127.0.0.1:1"
	s.wantRun(s.pendingRowConfig(), consumertest.Waiting)
	s.gateway.URL = url
	s.wantRun(s.pendingRowConfig(), consumertest.Completed)
	s.wantEffects(paidRow)
}

func TestManuallySettledRowIsNotCharged(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"paid", "canceled"} {
		s := newService(t)
		pgtest.MustExec(t, s.db, `INSERT INTO payments VALUES ('order-17', $1, now())`, state)
		s.wantRun(s.pendingRowConfig(), consumertest.Unknown)
		s.wantEffects(effects{row: state})
	}
}

func TestBadRequestIsNotADecline(t *testing.T) {
	t.Parallel()
	s := newService(t)
	s.bank.errorCode.Store(new("invalid_request"))
	s.wantRun(s.pendingRowConfig(), consumertest.DeadLettered)
	s.wantEffects(effects{row: "pending"})
	s.bank.errorCode.Store(nil)
	s.wantRun(s.pendingRowConfig(), consumertest.Completed)
	s.wantEffects(paidRow)
}

func TestFailedUpdateAfterTheChargeNeedsNoOperator(t *testing.T) {
	t.Parallel()
	s := newService(t)
	pgtest.MustExec(t, s.db, `CREATE SEQUENCE tries;
		ALTER TABLE payments ADD CHECK (CASE WHEN state = 'paid' THEN nextval('tries') > 1 ELSE true END)`)
	s.wantRun(s.pendingRowConfig(), consumertest.Completed)
	if runs := s.worker.Outcomes[0].Runs; runs != 2 {
		t.Errorf("got %d runs, want 2", runs)
	}
	s.wantEffects(paidRow)
}

func TestLegacyRowIsNeverChargedAgain(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	for _, recovery := range recoveries {
		for _, c := range []struct {
			oldErr    error
			errorCode *string
			status    consumertest.Status
			want      effects
		}{
			{nil, nil, consumertest.Completed, paidRow},
			{nil, new("card_declined"), consumertest.Completed, effects{row: "declined"}},
			{context.DeadlineExceeded, nil, consumertest.Unknown, effects{charges: 1, row: "pending"}},
		} {
			t.Run(recovery+" "+c.want.row, func(t *testing.T) {
				s := resetService(t, db, consumertest.New(t))
				s.bank.oldErr = c.oldErr
				s.bank.errorCode.Store(c.errorCode)
				_ = s.Charge(t.Context(), order)
				s.bank.errorCode.Store(nil)
				cfg := s.pendingRowConfig()
				cfg.Recovery = s.bank.recovery(recovery)
				s.wantRun(cfg, c.status)
				s.wantEffects(c.want)
			})
		}
	}
}

func TestUnpaidRowCanBeHandedToTheWorker(t *testing.T) {
	t.Parallel()
	s := newService(t)
	pgtest.MustExec(t, s.db, `INSERT INTO payments VALUES ('order-17', 'pending')`)
	pgtest.MustExec(t, s.db, sqlFromGuide(t, "UPDATE payments SET claimed_at"))
	s.wantRun(s.pendingRowConfig(), consumertest.Completed)
	s.wantEffects(paidRow)
}

func TestTwoKeysForOneRowChargeOnce(t *testing.T) {
	t.Parallel()
	const id = "6f9619ff-8b86-4011-b42d-00c04fc964ff"
	s := newService(t)
	pgtest.MustExec(t, s.db, `ALTER TABLE payments ALTER order_id TYPE uuid USING order_id::uuid`)
	s.bank.loseResponse.Store(true)
	s.run(s.pendingRowConfig(), Order{ID: id})
	s.run(s.pendingRowConfig(), Order{ID: strings.ToUpper(id)})
	s.wantEffects(effects{charges: 1, row: "pending"})
}

func TestWorkerWaitsForTheHTTPRoute(t *testing.T) {
	t.Parallel()
	s := newService(t)
	pgtest.MustExec(t, s.db, `INSERT INTO payments VALUES ('order-17', 'pending')`)
	cfg := s.pendingRowConfig()
	cfg.Observe = func(_ context.Context, e consumer.Event) {
		if e.Ran && e.Delay >= time.Minute { // The HTTP route takes a minute to finish.
			pgtest.MustExec(t, s.db, `UPDATE payments SET state = 'paid'`)
		}
	}
	s.wantRun(cfg, consumertest.Completed)
	s.wantEffects(effects{row: "paid"})
}

func TestHTTPRouteSkipsOrderStartedByWorker(t *testing.T) {
	t.Parallel()
	db := newDatabase(t)
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		s := resetService(t, db, w)
		s.run(s.pendingRowConfig(), order)
		err := s.Charge(t.Context(), order)
		if got := s.effects(); err != nil || got.charges > 1 || got.bookings > got.charges {
			t.Errorf("got %+v and %v, want at most one charge and its booking", got, err)
		}
	})
}

func TestPaidRowPreventsSecondChargeAfterRecordExpires(t *testing.T) {
	t.Parallel()
	s := newService(t)
	s.wantRun(s.pendingRowConfig(), consumertest.Completed)
	pgtest.MustExec(t, s.db, `DELETE FROM claimonce_records;
		UPDATE payments SET claimed_at = claimed_at - interval '29 days'`)
	s.wantRun(s.pendingRowConfig(), consumertest.Completed)
	s.wantEffects(paidRow)
}
