//go:build integration

package postgres_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/postgres"
)

// These tests cover what a failed transaction can leave behind: an outbox message, or the handler's own commit. Their
// handlers never return the error from Tx, like an HTTP handler that can only respond with a status.

var (
	errSoldOut  = errors.New("sold out")
	errInternal = errors.New("internal error")
)

// An outboxFixture runs handlers on one of the two drivers, and records the messages that they send.
type outboxFixture struct {
	fixture

	t        *testing.T
	useSQL   bool
	sent     []string // the destinations of the messages
	payments int      // how often a step's function has run
}

func withOutboxOnBothDrivers(t *testing.T, test func(t *testing.T, x *outboxFixture)) {
	t.Helper()
	for name, useSQL := range map[string]bool{"pgx": false, "sql": true} {
		t.Run(name, func(t *testing.T) {
			x := &outboxFixture{fixture: newFixture(t), t: t, useSQL: useSQL}
			x.client = x.newClient(dedupe.AtLeastOnce())
			test(t, x)
		})
	}
}

func (x *outboxFixture) newClient(recovery dedupe.Recovery) *dedupe.Client {
	send := func(_ context.Context, batch store.OutboxBatch) error {
		for _, m := range batch.Messages {
			x.sent = append(x.sent, m.To)
		}
		return nil
	}
	return dedupetest.NewClient(x.t, x.store, recovery, dedupe.Config{Sender: outbox.SendFunc(send)})
}

// handlerCalls are the calls that a handler can make during one attempt.
type handlerCalls struct {
	send func(to string)
	step func(name string) error
	// book inserts an entry in a transaction, and then calls f, which can execute more statements in it. It returns a
	// panic in f as an error.
	book func(f func(exec func(statement string)) error) error
}

// attempt requests the operation once, and checks the state in which that leaves its record.
func (x *outboxFixture) attempt(want store.State, handle func(handlerCalls) error) {
	x.t.Helper()
	_, err := x.do(x.t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
		return 0, handle(handlerCalls{
			send: func(to string) {
				if err := outbox.Send(ctx, op, dedupe.OutboxMessage{To: to}); err != nil {
					x.t.Error(err)
				}
			},
			step: func(name string) error {
				_, err := dedupe.Step(ctx, op, name, func(context.Context, string) (string, error) {
					x.payments++
					return "id", nil
				})
				return err
			},
			book: func(f func(func(string)) error) error { return x.book(ctx, op, f) },
		})
	})
	if got := dedupetest.LoadRecord(x.t.Context(), x.client, key).State; got != want {
		x.t.Errorf("got state %v and error %v, want %v", got, err, want)
	}
}

func (x *outboxFixture) book(ctx context.Context, op *dedupe.Operation, f func(func(string)) error) (err error) {
	defer func() {
		if v := recover(); v != nil {
			err = fmt.Errorf("panic: %v", v)
		}
	}()
	run := func(exec func(string)) (any, error) {
		exec(`INSERT INTO entries (key) VALUES ('')`)
		return nil, f(exec)
	}
	if x.useSQL {
		_, err = postgres.SQLTx(ctx, op, stdlib.OpenDBFromPool(x.pool), func(tx *sql.Tx) (any, error) {
			return run(func(statement string) { _, _ = tx.ExecContext(ctx, statement) })
		})
		return err
	}
	_, err = postgres.Tx(ctx, op, func(tx pgx.Tx) (any, error) {
		return run(func(statement string) { _, _ = tx.Exec(ctx, statement) })
	})
	return err
}

func (x *outboxFixture) wantEffects(entries int, sent string) {
	x.t.Helper()
	x.wantEntries(x.t, entries)
	if got := strings.Join(x.sent, " "); got != sent {
		x.t.Errorf("got messages to %q, want %q", got, sent)
	}
}

// forEachFailure runs test for each way in which a transaction's function can fail.
func forEachFailure(t *testing.T, test func(x *outboxFixture, fail func() error)) {
	t.Helper()
	for name, fail := range map[string]func() error{
		"error": func() error { return errSoldOut },
		"panic": func() error { panic("bug") },
	} {
		t.Run(name, func(t *testing.T) {
			withOutboxOnBothDrivers(t, func(_ *testing.T, x *outboxFixture) { test(x, fail) })
		})
	}
}

// The message could be a payout for the lost entry or a refund because of it, so it must be neither sent nor dropped.
func TestMessageInFailedTxPreventsSuccess(t *testing.T) {
	t.Parallel()
	forEachFailure(t, func(x *outboxFixture, fail func() error) {
		payOut := func(then func() error) func(handlerCalls) error {
			return func(c handlerCalls) error {
				_ = c.book(func(func(string)) error { c.send("payouts"); return then() })
				return nil
			}
		}
		x.attempt(store.StateRetryable, payOut(fail))
		x.wantEffects(0, "")
		x.attempt(store.StateCompleted, payOut(succeed))
		x.wantEffects(1, "payouts")
	})
}

// Otherwise there would be one entry and two payouts with different keys.
func TestSecondTxCannotCommitWithMessageOfFailedTx(t *testing.T) {
	t.Parallel()
	withOutboxOnBothDrivers(t, func(_ *testing.T, x *outboxFixture) {
		x.attempt(store.StateRetryable, func(c handlerCalls) error {
			_ = c.book(func(func(string)) error { c.send("payouts"); return errSoldOut })
			return c.book(func(func(string)) error { c.send("payouts"); return nil })
		})
		x.wantEffects(0, "")
	})
}

// A deadlock is transient, so a refund that has been paid must be booked without an operator.
func TestAttemptIsRetriedAfterMessageInDeadlockedTx(t *testing.T) {
	t.Parallel()
	withOutboxOnBothDrivers(t, func(t *testing.T, x *outboxFixture) {
		x.client = x.newClient(dedupe.SameKey(time.Hour))
		deadlocks := 1
		refund := func(c handlerCalls) (err error) {
			if err = c.step("pay"); err != nil {
				return err
			}
			for range 2 {
				err = c.book(func(exec func(string)) error {
					c.send("receipts")
					if deadlocks == 0 {
						return nil
					}
					deadlocks--
					exec(`DO $$ BEGIN RAISE deadlock_detected; END $$`)
					return errInternal
				})
				if err == nil {
					break
				}
			}
			return err
		}
		x.attempt(store.StateRetryable, refund)
		x.attempt(store.StateCompleted, refund)
		x.wantEffects(1, "receipts")
		if x.payments != 1 {
			t.Errorf("got %d payments, want 1", x.payments)
		}
	})
}

func TestMessagesOutsideFailedTxAreSent(t *testing.T) {
	t.Parallel()
	withOutboxOnBothDrivers(t, func(_ *testing.T, x *outboxFixture) {
		x.attempt(store.StateCompleted, func(c handlerCalls) error {
			c.send("notices")
			_ = c.book(func(func(string)) error { return errSoldOut })
			c.send("refunds")
			return nil
		})
		x.wantEffects(0, "notices refunds")
	})
}

func TestOwnCommitIsNotRepeatedIfHandlerHidesTheError(t *testing.T) {
	t.Parallel()
	withOutboxOnBothDrivers(t, func(_ *testing.T, x *outboxFixture) {
		for range 2 {
			x.attempt(store.StateUnknown, func(c handlerCalls) error {
				_ = c.book(func(exec func(string)) error { exec("COMMIT"); return nil })
				return errInternal
			})
		}
		x.wantEffects(1, "")
	})
}

// ErrTxDone is only a consequence of the commit, so it does not suggest that the function has rolled back.
func TestOwnCommitIsNotRepeatedIfALaterStatementFails(t *testing.T) {
	t.Parallel()
	x := newFixture(t)
	for range 2 {
		_, _ = x.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
			_, _ = postgres.SQLTx(ctx, op, stdlib.OpenDBFromPool(x.pool), func(tx *sql.Tx) (sql.Result, error) {
				_, _ = tx.ExecContext(ctx, insertEntry, key.ID)
				_ = tx.Commit()
				return tx.ExecContext(ctx, "SELECT 1")
			})
			return 0, errInternal
		})
	}
	x.wantEntries(t, 1)
}

func TestSQLTxFailsIfItsFunctionIgnoresAFailedStatement(t *testing.T) {
	t.Parallel()
	x := &outboxFixture{fixture: newFixture(t), t: t, useSQL: true}
	x.attempt(store.StateRetryable, func(c handlerCalls) error {
		err := c.book(func(exec func(string)) error { exec("SELECT 1/0"); return nil })
		if err == nil {
			t.Error("got no error from SQLTx, want one for the aborted transaction")
		}
		return err
	})
	x.wantEntries(t, 0)
}

// The message keeps the attempt from succeeding, but a retry would commit the entry again.
func TestOwnCommitIsNotRepeatedBecauseOfMessageInFailedTx(t *testing.T) {
	t.Parallel()
	forEachFailure(t, func(x *outboxFixture, fail func() error) {
		for range 2 {
			x.attempt(store.StateUnknown, func(c handlerCalls) error {
				_ = c.book(func(exec func(string)) error { c.send("payouts"); exec("COMMIT"); return fail() })
				return nil
			})
		}
		x.wantEffects(1, "")
	})
}

func TestOwnCommitIsNotRepeatedBecauseOfMessageInAnotherFailedTx(t *testing.T) {
	t.Parallel()
	forEachFailure(t, func(x *outboxFixture, fail func() error) {
		for range 2 {
			x.attempt(store.StateUnknown, func(c handlerCalls) error {
				_ = c.book(func(func(string)) error { c.send("payouts"); return errSoldOut })
				_ = c.book(func(exec func(string)) error { exec("COMMIT"); return fail() })
				return nil
			})
		}
		x.wantEffects(1, "")
	})
}

// The guide forbids a function to roll back by itself, but that is harmless if the function then returns an error.
func TestHandlerCanRetryOrDeclineAfterItsOwnRollback(t *testing.T) {
	t.Parallel()
	returning := func(err error) func(handlerCalls) error {
		return func(c handlerCalls) error {
			_ = c.book(func(exec func(string)) error { c.send("payouts"); exec("ROLLBACK"); return errSoldOut })
			return err
		}
	}
	withOutboxOnBothDrivers(t, func(_ *testing.T, x *outboxFixture) {
		x.attempt(store.StateRetryable, returning(dedupe.NotCommitted(errInternal)))
		x.attempt(store.StateFailed, returning(dedupe.Permanent(errSoldOut)))
		x.wantEffects(0, "")
	})
}

func TestRollbackCallPreventsTheCommitButNothingElse(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fromTx, fromHandler error
		want                store.State
	}{
		"success":      {nil, nil, store.StateRetryable},
		"decline":      {nil, dedupe.Permanent(errSoldOut), store.StateFailed},
		"caught error": {errSoldOut, nil, store.StateCompleted},
	} {
		x := newFixture(t)
		_, err := x.do(t, key, func(ctx context.Context, op *dedupe.Operation) (int64, error) {
			_, err := postgres.Tx(ctx, op, func(tx pgx.Tx) (any, error) {
				_, err := tx.Exec(ctx, insertEntry, key.ID)
				_ = tx.Rollback(ctx)
				return nil, errors.Join(err, c.fromTx)
			})
			if !errors.Is(err, c.fromTx) {
				t.Errorf("%s: Tx returned %v, want %v", name, err, c.fromTx)
			}
			return 0, c.fromHandler
		})
		if got := dedupetest.LoadRecord(t.Context(), x.client, key).State; got != c.want {
			t.Errorf("%s: got state %v and error %v, want %v", name, got, err, c.want)
		}
		x.wantEntries(t, 0)
	}
}

func TestHandlerCanRefundInAStepAfterItsOwnRollback(t *testing.T) {
	t.Parallel()
	withOutboxOnBothDrivers(t, func(_ *testing.T, x *outboxFixture) {
		x.attempt(store.StateCompleted, func(c handlerCalls) error {
			_ = c.book(func(exec func(string)) error { exec("ROLLBACK"); return errSoldOut })
			return c.step("refund")
		})
	})
}
