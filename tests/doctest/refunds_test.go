package doctest_test

import (
	"context"
	"errors"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/claimonce/claimonce/adapters/sqs"
	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/store/dynamo"
)

// This file runs variants of a refund worker. Each wrong one must do the harm that docs/mistakes.md describes.

func refundWorker(bank Bank) consumer.Config {
	return consumer.Config{
		Operation: "refund",
		Source:    sqs.Queue(os.Getenv("QUEUE_URL")),
		Store:     dynamo.Table("claimonce"),
		Handler:   consumer.Call(bank.Refund),
		Recovery:  dedupe.AtMostOnce(),
	}
}

// fakeBank ignores keys, like the bank of the guides.
type fakeBank struct {
	keyLog

	locked      bool // It rejects each request, and books nothing.
	searchFails int  // how many more searches fail
}

func (b *fakeBank) Refund(ctx context.Context, key string, _ Refund) (string, error) {
	if err := ctx.Err(); err != nil {
		return "", err
	}
	if b.locked {
		return "", dedupe.NotCommitted(errors.New("the account is locked"))
	}
	return b.execute(key)
}

func (b *fakeBank) FindRefund(_ context.Context, key string) (string, error) {
	if b.searchFails > 0 {
		b.searchFails--
		return "", errors.New("the search is down")
	}
	if !slices.Contains(b.keys, key) {
		return "", nil
	}
	return "id-" + key, nil
}

func (b *fakeBank) Refunds() int { return len(b.keys) }

// bankThatLosesAResponse pays the first refund, and then times out.
func bankThatLosesAResponse() *fakeBank { return &fakeBank{keyLog: keyLog{loses: 1}} }

// wantRefunds runs one refund, and checks its end and the bank's own count.
func wantRefunds(t *testing.T, cfg consumer.Config, bank *fakeBank, wantEnd consumertest.Status, want int) {
	t.Helper()
	if end := consumertest.New(t).Run(cfg, refundMessage); end != wantEnd || bank.Refunds() != want {
		t.Errorf("got %s with %d refunds, want %s with %d", end, bank.Refunds(), wantEnd, want)
	}
}

func TestDuplicateRefundIsPaidOnce(t *testing.T) {
	t.Parallel()
	bank := &fakeBank{}
	m := consumertest.Message("order-17", Refund{Cents: 4200})
	end := consumertest.New(t).Run(refundWorker(bank), m, m)
	if end != consumertest.Completed || bank.Refunds() != 1 {
		t.Errorf("%s with %d refunds", end, bank.Refunds())
	}
}

func TestLostResponseWaitsForAnOperatorUnderAtMostOnce(t *testing.T) {
	t.Parallel()
	bank := bankThatLosesAResponse()
	wantRefunds(t, refundWorker(bank), bank, consumertest.Unknown, 1)
}

func TestSameKeyPaysTwiceAtABankThatIgnoresKeys(t *testing.T) {
	t.Parallel()
	bank := bankThatLosesAResponse()
	cfg := refundWorker(bank)
	cfg.Recovery = dedupe.SameKey(24 * time.Hour) // Wrong: this bank ignores keys.
	wantRefunds(t, cfg, bank, consumertest.Completed, 2)
}

func workerWithLookup(bank *fakeBank) consumer.Config {
	cfg := refundWorker(bank)
	find := func(ctx context.Context, q reconcile.Query) (id string, found bool, err error) {
		id, err = bank.FindRefund(ctx, q.DownstreamKey) // You write this. It returns "" if there is none.
		return id, id != "", err
	}
	// Two minutes is the longest that a request can need to take effect.
	cfg.Recovery = reconcile.Lookup(2*time.Minute, find)
	return cfg
}

func TestLookupThatReturnsItsErrorPaysOnce(t *testing.T) {
	t.Parallel()
	bank := bankThatLosesAResponse()
	bank.searchFails = 1
	wantRefunds(t, workerWithLookup(bank), bank, consumertest.Completed, 1)
}

func TestLookupThatDropsItsErrorPaysTwice(t *testing.T) {
	t.Parallel()
	bank := bankThatLosesAResponse()
	bank.searchFails = 1
	find := func(ctx context.Context, q reconcile.Query) (id string, found bool, err error) {
		id, _ = bank.FindRefund(ctx, q.DownstreamKey) // Wrong: a failed search now means "not found".
		return id, id != "", nil
	}
	cfg := refundWorker(bank)
	cfg.Recovery = reconcile.Lookup(maxLatency, find)
	wantRefunds(t, cfg, bank, consumertest.Completed, 2)
}

// A searchEntry is what a bank's search knows about a key.
type searchEntry struct{ ID, Status string }

// A listingBank gives every request one status, lists it in its search, and loses its first response.
type listingBank struct {
	keyLog

	status string
}

func newListingBank(status string) *listingBank {
	return &listingBank{keyLog: keyLog{loses: 1}, status: status}
}

func (b *listingBank) Refund(_ context.Context, key string, _ Refund) (string, error) {
	id, err := b.execute(key)
	if err == nil && b.status == "declined" {
		return "", dedupe.Permanent(errChargeDisputed)
	}
	return id, err
}

func (b *listingBank) Search(_ context.Context, key string) (searchEntry, error) {
	if !slices.Contains(b.keys, key) {
		return searchEntry{}, nil
	}
	return searchEntry{ID: "id-" + key, Status: b.status}, nil
}

// wantRequests runs one refund, and checks its end and how often the bank was asked to pay it.
func (b *listingBank) wantRequests(t *testing.T, find reconcile.LookupFunc, wantEnd consumertest.Status, want int) {
	t.Helper()
	cfg := consumer.Config{
		Operation: "refund", Handler: consumer.Call(b.Refund), Recovery: reconcile.Lookup(maxLatency, find),
	}
	if end := consumertest.New(t).Run(cfg, refundMessage); end != wantEnd || len(b.keys) != want {
		t.Errorf("%s: got %s with %d requests, want %s with %d", b.status, end, len(b.keys), wantEnd, want)
	}
}

func TestLookupThatFindsADeclineLosesTheRefund(t *testing.T) {
	t.Parallel()
	bank := newListingBank("declined")
	find := func(ctx context.Context, q reconcile.Query) (id string, found bool, err error) {
		entry, err := bank.Search(ctx, q.DownstreamKey)
		return entry.ID, entry.ID != "", err // Wrong: this also finds a declined request.
	}
	bank.wantRequests(t, find, consumertest.Completed, 1)
}

func lookupByStatus(bank *listingBank) reconcile.LookupFunc {
	find := func(ctx context.Context, q reconcile.Query) (id string, found bool, err error) {
		entry, err := bank.Search(ctx, q.DownstreamKey)
		if err != nil || entry.Status == "declined" {
			return "", false, err
		}
		return entry.ID, entry.ID != "", nil
	}
	return find
}

func TestLookupThatReadsTheStatusRepeatsOnlyADecline(t *testing.T) {
	t.Parallel()
	pending, declined := newListingBank("pending"), newListingBank("declined")
	pending.wantRequests(t, lookupByStatus(pending), consumertest.Completed, 1)
	declined.wantRequests(t, lookupByStatus(declined), consumertest.Unknown, 2)
}

func TestTimeoutThatIsMarkedNotCommittedPaysTwice(t *testing.T) {
	t.Parallel()
	bank := bankThatLosesAResponse()
	cfg := workerWithLookup(bank)
	cfg.Handler = consumer.Call(func(ctx context.Context, key string, r Refund) (string, error) {
		id, err := bank.Refund(ctx, key, r)
		if err != nil {
			return "", dedupe.NotCommitted(err) // Wrong: this error may be a timeout.
		}
		return id, nil
	})
	wantRefunds(t, cfg, bank, consumertest.Completed, 2)
}

var errChargeDisputed = errors.New("the charge is disputed")

func TestTimeoutThatStaysPlainPaysOnce(t *testing.T) {
	t.Parallel()
	bank := bankThatLosesAResponse()
	cfg := workerWithLookup(bank)
	cfg.Handler = consumer.Call(func(ctx context.Context, key string, r Refund) (string, error) {
		id, err := bank.Refund(ctx, key, r)
		if errors.Is(err, errChargeDisputed) { // The bank has responded, and has paid nothing.
			return "", dedupe.Permanent(err)
		}
		return id, err
	})
	cfg.Timeout = time.Minute
	wantRefunds(t, cfg, bank, consumertest.Completed, 1)
}

func TestRefundWorkerSurvivesEveryCrash(t *testing.T) {
	t.Parallel()
	consumertest.EveryCrash(t, func(t *testing.T, w *consumertest.Worker) {
		bank := &fakeBank{}
		end := w.Run(workerWithLookup(bank), consumertest.Message("order-17", Refund{Cents: 4200}))
		if end != consumertest.Completed || bank.Refunds() != 1 {
			t.Errorf("%s with %d refunds", end, bank.Refunds())
		}
	})
}
