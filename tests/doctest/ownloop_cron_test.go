package doctest_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/store/memstore"
)

// This file tests the cron job in docs/own-loop.md.

type InterestBank interface {
	PayInterest(ctx context.Context, downstreamKey, account string, day time.Time) (string, error)
	Find(ctx context.Context, q reconcile.Query) (id string, found bool, err error)
}

func payAccount(
	ctx context.Context, client *dedupe.Client, bank InterestBank, day time.Time, account string,
) (dedupe.Reply[string], error) {
	key := dedupe.Key{Operation: "interest", ID: day.Format(time.DateOnly) + ":" + account}
	pay := func(ctx context.Context, op *dedupe.Operation) (string, error) {
		return dedupe.Step(ctx, op, "interest", func(ctx context.Context, downstreamKey string) (string, error) {
			return bank.PayInterest(ctx, downstreamKey, account, day)
		})
	}
	recovery := reconcile.Lookup(2*time.Minute, bank.Find)
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second) // A call that hangs must not hold up the other accounts.
	defer cancel()
	return dedupe.Do(ctx, client, key, []byte("null"), recovery, pay, dedupe.CreatedAt(day))
}

func payInterest(ctx context.Context, client *dedupe.Client, bank InterestBank, day time.Time, open []string) error {
	const passes = 180 // A lost request waits an hour for its resend, which may be lost too.
	var rejected error
	retryAt := map[string]time.Time{}
	for pass := 0; pass < passes && len(open) > 0; pass++ {
		if pass > 0 {
			time.Sleep(time.Minute)
		}
		var again []string
		for _, account := range open {
			if time.Now().Before(retryAt[account]) { // An early retry would use up the account's attempts.
				again = append(again, account)
				continue
			}
			reply, err := payAccount(ctx, client, bank, day, account)
			switch reply.Action {
			case dedupe.ActionAck: // The interest was paid, by this run or another.
			case dedupe.ActionRetry:
				log.Printf("interest payment for account %s is still pending: %v", account, err)
				retryAt[account] = time.Now().Add(reply.RetryAfter)
				again = append(again, account)
			case dedupe.ActionDeadLetter:
				rejected = errors.Join(rejected, fmt.Errorf("account %s: %w", account, err))
			}
		}
		open = again
	}
	if len(open) > 0 {
		return errors.Join(rejected, fmt.Errorf("%d accounts are still pending; rerun for this day", len(open)))
	}
	return rejected
}

// interestBank is a fake bank that executes every request unless its before hook returns an error.
type interestBank struct {
	keyLog

	before func(account string) error
}

func (b *interestBank) PayInterest(_ context.Context, key, account string, _ time.Time) (string, error) {
	if err := b.before(account); err != nil {
		return "", err
	}
	return b.execute(key)
}

// killableStore is one process's view of the store. Once killed is set, all writes fail, as if the process had died.
type killableStore struct {
	store.Store

	killed atomic.Bool
}

func (k *killableStore) CompareAndSwap(
	ctx context.Context, key store.Key, e store.Precondition, next store.Record,
) (store.Record, error) {
	if k.killed.Load() {
		return store.Record{}, errors.New("killed")
	}
	return k.Store.CompareAndSwap(ctx, key, e, next)
}

func cronClient(t *testing.T, table store.Store) *dedupe.Client {
	t.Helper()
	client, err := dedupe.NewClient(table, dedupe.Config{})
	if err != nil {
		t.Fatal(err)
	}
	return client
}

func TestRestartedCronJobPaysEachAccountOnce(t *testing.T) {
	t.Parallel()
	var accounts []string
	for i := range 200 {
		accounts = append(accounts, strconv.Itoa(i))
	}
	for _, arrives := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			table, day := memstore.New(), time.Now()
			first := &killableStore{Store: table}
			bank := &interestBank{before: func(string) error {
				first.killed.Store(true)
				if !arrives {
					return errors.New("killed")
				}
				return nil
			}}
			_, _ = payAccount(t.Context(), cronClient(t, first), bank, day, "17")

			bank.before = func(string) error { return nil }
			restarted := cronClient(t, table)
			if _, err := payAccount(t.Context(), restarted, bank, day, "17"); !errors.Is(err, dedupe.ErrInProgress) {
				t.Errorf("a single pass: got %v, want %v", err, dedupe.ErrInProgress)
			}
			for range 2 {
				err := payInterest(t.Context(), restarted, bank, day, accounts)
				if err != nil || len(bank.keys) != 200 {
					t.Errorf("got %v and %d payments, want no error and 200", err, len(bank.keys))
				}
			}
		})
	}
}

func TestCronJobFailsUnlessAllAccountsArePaid(t *testing.T) {
	t.Parallel()
	for want, response := range map[string]error{
		"still pending": dedupe.NotCommitted(errors.New("busy")),
		"account bob":   dedupe.Permanent(errors.New("closed")),
	} {
		synctest.Test(t, func(t *testing.T) {
			responses := map[string]error{"bob": response}
			bank := &interestBank{before: func(account string) error { return responses[account] }}
			err := payInterest(t.Context(), emptyClient(t), bank, time.Now(), []string{"bob", "ann"})
			if err == nil || !strings.Contains(err.Error(), want) || len(bank.keys) != 1 {
				t.Errorf("got %v and %d payments, want %q and 1", err, len(bank.keys), want)
			}
		})
	}
}

func TestCronJobOutlastsTwoLostRequests(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		lost := 0
		bank := &interestBank{before: func(account string) error {
			if account == "bob" && lost < 2 {
				lost++
				return errors.New("status 503")
			}
			return nil
		}}
		err := payInterest(t.Context(), emptyClient(t), bank, time.Now(), []string{"bob", "ann"})
		if err != nil || len(bank.keys) != 2 {
			t.Errorf("got %v and %d payments, want no error and 2", err, len(bank.keys))
		}
	})
}
