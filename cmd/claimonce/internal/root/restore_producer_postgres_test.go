//go:build integration

package root_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	awssqs "github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/pgtest"
	"github.com/claimonce/claimonce/localstack/awstest"
	"github.com/claimonce/claimonce/store/postgres"
)

// The ledger has no unique constraint, so that it shows a repeated write.
const insertRestoredEntry = `INSERT INTO ledger (operation, key) VALUES ($1, $2)`

// A restoredPostgresShop keeps its ledger and its sequence in the same database as the records, so a restore rolls back
// all three.
type restoredPostgresShop struct {
	restoredShop

	pool   *pgxpool.Pool
	orders []string // every key that was issued, as the application's log would show
}

func (s *restoredPostgresShop) newOrder() string {
	order := pgtest.QueryValue[string](s.t, s.pool, `SELECT 'order-' || nextval('refunds_id_seq')`)
	s.orders = append(s.orders, order)
	return order
}

// save commits a request and its messages, without sending them.
func (s *restoredPostgresShop) save(order string) dedupe.Key {
	ctx, key := s.t.Context(), dedupe.Key{Operation: "request", ID: order}
	client := s.producer()
	err := pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
		if err := postgres.SendTx(ctx, client, tx, key, restoreMessages(s.queue, order)...); err != nil {
			return err
		}
		_, err := tx.Exec(ctx, insertRestoredEntry, key.Operation, order)
		return err
	})
	if !errors.Is(err, outbox.ErrDuplicate) {
		basetest.Must(s.t, err)
	}
	return key
}

func (s *restoredPostgresShop) request(order string) {
	basetest.Must(s.t, outbox.Flush(s.t.Context(), s.producer(), s.save(order)))
}

func (*restoredPostgresShop) book(ctx context.Context, op *dedupe.Operation, _ int) (string, error) {
	return postgres.Tx(ctx, op, func(tx pgx.Tx) (string, error) {
		_, err := tx.Exec(ctx, insertRestoredEntry, op.Key().Operation, op.Key().ID)
		return "booked", err
	})
}

// workUntilEmpty runs a worker until the queue has no messages.
func (s *restoredPostgresShop) workUntilEmpty() {
	source, err := sqs.New(awssqs.NewFromConfig(s.aws()), s.queue, sqs.Config{WaitTime: time.Second})
	basetest.Must(s.t, err)
	worker, err := consumer.New(consumer.Config{Source: source, Store: s.store, Routes: s.routes(s.book), Workers: 2})
	basetest.Must(s.t, err)
	ctx, stop := context.WithCancel(s.t.Context())
	defer stop()
	go func() {
		defer stop()
		for ctx.Err() == nil && len(s.server.Messages("refunds")) > 0 {
			time.Sleep(10 * time.Millisecond)
		}
	}()
	basetest.Must(s.t, worker.Run(ctx))
}

func (s *restoredPostgresShop) entries(operation, order string) int {
	return pgtest.QueryValue[int](s.t, s.pool, `SELECT count(*) FROM ledger WHERE operation = $1 AND key = $2`,
		operation, order)
}

func (s *restoredPostgresShop) addMissingEntries(operation string, orders []string) {
	for _, order := range orders {
		if s.entries(operation, order) == 0 {
			pgtest.MustExec(s.t, s.pool, insertRestoredEntry, operation, order)
		}
	}
}

// loseRecords processes orders before and after a backup, and then restores the backup.
func (s *restoredPostgresShop) loseRecords() {
	s.request(s.newOrder()) // completed in the backup
	s.workUntilEmpty()
	s.request(s.newOrder()) // the backlog: sent before the backup, and processed after it
	restore := pgtest.DumpSchema(s.t, s.env["CLAIMONCE_POSTGRES"])
	s.request(s.newOrder()) // paid, but absent from the backup
	s.workUntilEmpty()
	s.request(s.newOrder()) // still queued
	s.save(s.newOrder())    // never sent
	restore()
}

func (s *restoredPostgresShop) followGuide(operator *restoreOperator) {
	operator.runSection("### PostgreSQL", "table create", exitOK)
	highest := strings.TrimPrefix(s.orders[len(s.orders)-1], "order-")
	advance := textBetween(s.t, restorePage, "```sql", "```")
	pgtest.MustExec(s.t, s.pool, strings.ReplaceAll(advance, "HIGHEST_ID", highest))

	// The keys of book are not imported, because its handler only writes in Tx.
	paid := s.findPaid(operator, s.orders)
	operator.importPaid("refund")

	s.addMissingEntries("request", s.orders)
	operator.write("paid.txt", strings.Join(s.orders, "\n")+"\n")
	operator.importPaid("request")
	s.addMissingEntries("refund", strings.Fields(paid))

	for _, order := range s.orders {
		operator.sendByHand("refund", order)
		operator.sendByHand("book", order)
	}
}

func TestPostgresRestoreGuideRecoversBacklogOutboxAndSerialIDs(t *testing.T) {
	basetest.SkipIfShort(t) // Each shutdown waits for a long poll in real time.
	h, pool := onPostgres(t, pgtest.NewSchemaURL)
	h.server = awstest.New()
	pgtest.MustExec(t, pool, `CREATE SEQUENCE refunds_id_seq; CREATE TABLE ledger (operation text, key text)`)
	s := &restoredPostgresShop{restoredShop: restoredShop{refundApp: newRefundApp(h)}, pool: pool}
	s.loseRecords()
	s.followGuide(&restoreOperator{harness: h, dir: t.TempDir()})
	s.request("order-3") // The customer retries a request whose record was lost.
	s.request(s.newOrder())
	s.workUntilEmpty()

	basetest.WantEqual(t, "paid orders", len(s.runs), len(s.orders))
	for _, order := range s.orders {
		basetest.WantEqual(t, order+": payments", s.runs[order], 1)
		for _, operation := range []string{"request", "refund", "book"} {
			basetest.WantEqual(t, order+": entries of "+operation, s.entries(operation, order), 1)
		}
	}
	basetest.WantEqual(t, "dead letters", s.dlqDepth(), 0)
}
