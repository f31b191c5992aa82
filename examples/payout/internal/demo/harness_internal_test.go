package demo

import (
	"context"
	"crypto/rand"
	"errors"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/examples/payout/pay"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
)

// payoutID is the ID of the single payout that each test uses.
const payoutID = "p-17"

type harness struct {
	*simulation

	t *testing.T
}

// withHarness runs test on a fake clock. It uses PostgreSQL if PAYOUT_TEST_POSTGRES_URL is set, and DynamoDB otherwise.
func withHarness(t *testing.T, s scenario, test func(t *testing.T, h harness)) {
	t.Helper()
	s.id = payoutID
	synctest.Test(t, func(t *testing.T) {
		open := openDynamo
		if url := os.Getenv("PAYOUT_TEST_POSTGRES_URL"); url != "" {
			pool := newSchemaPool(t, url)
			open = func(ctx context.Context, cfg dedupe.Config) (database, error) {
				return openPostgres(ctx, pool, cfg)
			}
		}
		sim, err := newSimulation(t.Context(), open, s)
		must(t, err)
		h := harness{sim, t}
		defer func() { t.Logf("events of %+v:\n%s", s, h.events()) }()
		test(t, h)
	})
}

// newSchemaPool returns a pool connected to a new, empty schema. The schema is not dropped after the test.
func newSchemaPool(t *testing.T, url string) *pgxpool.Pool {
	t.Helper()
	cfg, err := pgxpool.ParseConfig(url)
	must(t, err)
	schema := "payout_test_" + strings.ToLower(rand.Text())
	cfg.ConnConfig.RuntimeParams["search_path"] = schema
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	must(t, err)
	t.Cleanup(func() {
		pool.Close()
		<-time.After(time.Minute) // Let the pool's goroutines exit before the synctest bubble ends.
	})
	_, err = pool.Exec(t.Context(), "CREATE SCHEMA "+schema)
	must(t, err)
	return pool
}

func openPostgres(ctx context.Context, pool *pgxpool.Pool, cfg dedupe.Config) (db database, _ error) {
	if _, err := postgres.Migrate(ctx, pool); err != nil {
		return db, err
	}
	records := postgres.New(pool)
	client, err := dedupe.NewClient(records, cfg)
	if err != nil {
		return db, err
	}
	table := pay.PostgresTable{Pool: pool, Dedupe: client}
	if _, err := pool.Exec(ctx, pay.PostgresSchema); err != nil {
		return db, err
	}
	client, err = dedupe.NewClient(fakeTimeStore{records}, cfg)
	return database{fakeTimeStore{records}, client, table}, err
}

// fakeTimeStore hides the PostgreSQL server's real clock. Otherwise leases would not expire in fake time, because a
// lease must have expired on both the local clock and the server's.
type fakeTimeStore struct{ *postgres.Store }

func (s fakeTimeStore) Describe() store.Capabilities {
	capabilities := s.Store.Describe()
	capabilities.ClockSkew = nil
	return capabilities
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantError(t *testing.T, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("got error %v, want %v", got, want)
	}
}

func wantErrorText(t *testing.T, got error, want string) {
	t.Helper()
	if got == nil || !strings.Contains(got.Error(), want) {
		t.Fatalf("got error %v, want one containing %q", got, want)
	}
}

func skipIfShort(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("left to the nightly run: run it without -short")
	}
}

func firstOrder() pay.Order {
	return pay.Order{PayoutID: payoutID, Try: 1, Account: "ann", Cents: payoutCents}
}

// work runs a worker long enough for it to crash, restart and perform a lookup. The poller, the customer and the
// operator are idle during that time.
func (h harness) work() {
	h.t.Helper()
	ctx, stop := context.WithCancel(h.t.Context())
	defer time.AfterFunc(20*time.Second, stop).Stop()
	must(h.t, h.superviseWorker(ctx))
}

func (h harness) requestAndWork() {
	h.t.Helper()
	must(h.t, h.app.Request(h.t.Context(), customer, payoutID, "ann", payoutCents))
	h.work()
}

func (h harness) poll() {
	h.t.Helper()
	must(h.t, h.app.Poll(h.t.Context()))
}

func (h harness) payAgain(failedTry int) error {
	return h.app.PayAgain(h.t.Context(), customer, payoutID, failedTry, "ann-new")
}

func (h harness) finishLastTransfer() {
	transfers := h.bank.transfersOf(payoutID)
	h.bank.finish(h.t.Context(), transfers[len(transfers)-1])
}

// postWebhook sends a signed event about the first try.
func (h harness) postWebhook(status pay.Status) (statusCode int) {
	return h.bank.postWebhook(h.t.Context(), signingKey, webhookBody(firstOrder(), status))
}

// state summarizes the payout's row and how many transfers the bank has for it.
type state struct {
	status         pay.Status
	try, transfers int
}

func (h harness) want(want state) {
	h.t.Helper()
	p, err := h.app.Table.Get(h.t.Context(), payoutID)
	must(h.t, err)
	if got := (state{p.Status, p.Try, len(h.bank.transfersOf(payoutID))}); got != want {
		h.t.Fatalf("got %+v, want %+v", got, want)
	}
}

func (h harness) events() string { return strings.Join(h.bank.eventsOf(payoutID), "\n") }

// racingApp returns a copy of the service that simulates a race by calling competitor just before each table write.
func (h harness) racingApp(competitor func()) *pay.Service {
	app := *h.app
	app.Table = hookedTable{app.Table, competitor}
	return &app
}

type hookedTable struct {
	pay.Table

	beforeWrite func()
}

func (t hookedTable) Save(ctx context.Context, p pay.Payout) error {
	t.beforeWrite()
	return t.Table.Save(context.WithoutCancel(ctx), p) // A slow write can arrive after its timeout.
}

func (t hookedTable) SaveAndSend(ctx context.Context, p pay.Payout, key dedupe.Key, m dedupe.OutboxMessage) error {
	t.beforeWrite()
	return t.Table.SaveAndSend(ctx, p, key, m)
}
