package root_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/dynamodb"
	"github.com/aws/aws-sdk-go-v2/service/dynamodb/types"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/queue"
)

// A bank is a fixture with a fake payment provider and a worker that pays each refund in a single consumer.Call. The
// provider does not deduplicate by key, so only claimonce's records prevent a double payment.
type bank struct {
	*refundApp

	recovery  dedupe.Recovery
	responses []error  // responses to upcoming requests; the last one repeats
	paid      []int    // the amount of each payment, in cents
	keys      []string // the downstream key of each payment
}

// withBank runs f with a new bank fixture, in which commands use the operation "refund" and the tenant "acme".
func withBank(t *testing.T, f func(t *testing.T, b *bank)) {
	t.Helper()
	withCLI(t, func(t *testing.T, h *harness) {
		h.env["CLAIMONCE_OPERATION"] = "refund"
		h.tenant = "acme"
		b := &bank{refundApp: newRefundApp(h), recovery: dedupe.AtMostOnce()}
		b.change = b.configure
		f(t, b)
	})
}

func (b *bank) configure(c *consumer.Config) {
	c.Handler = consumer.Call(b.pay)
	c.Recovery = b.recovery
	c.Reconciler.ScanInterval = reconcile.NeverScan
}

func (b *bank) pay(_ context.Context, key string, cents int) (_ string, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.responses) > 0 {
		err = b.responses[0]
	}
	if len(b.responses) > 1 {
		b.responses = b.responses[1:]
	}
	if err == nil || errors.Is(err, errResponseLost) {
		b.paid = append(b.paid, cents)
		b.keys = append(b.keys, key)
	}
	return fmt.Sprint("re_", len(b.paid)), err
}

func (b *bank) enqueue(id string, cents int) {
	b.put(b.queue, strconv.Itoa(cents), queue.DefaultKeyAttribute, id)
}

// drain runs the worker until the queue is empty. The bank returns the given responses in order; if there are none,
// every payment succeeds.
func (b *bank) drain(responses ...error) {
	b.t.Helper()
	b.responses = responses
	b.drainQueue()
}

func (b *bank) order(id string, cents int, responses ...error) {
	b.t.Helper()
	b.enqueue(id, cents)
	b.drain(responses...)
}

// redriveAll redrives every eligible dead letter, including invalid ones, and then drains the queue with all payments
// succeeding.
func (b *bank) redriveAll(wantCode int) string {
	b.t.Helper()
	out := b.exec("redrive --queue refunds --invalid --yes", wantCode)
	b.drain()
	return out
}

// loseRecord deletes a record, to simulate restoring a backup that was taken before the record existed.
func (b *bank) loseRecord(id string) {
	_, err := dynamodb.NewFromConfig(b.aws()).DeleteItem(b.t.Context(), &dynamodb.DeleteItemInput{
		TableName: new("claimonce"),
		Key:       map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: keyOf(id).StoreID()}},
	})
	basetest.Must(b.t, err)
}

// wantPaid checks that the bank paid exactly the given amounts, which must be listed in ascending order.
func (b *bank) wantPaid(want ...int) {
	b.t.Helper()
	if got := slices.Sorted(slices.Values(b.paid)); !slices.Equal(got, want) {
		b.t.Errorf("the bank paid %v, want %v", got, want)
	}
}

// wantStatus checks the state reported by dedupe.StatusOf, which is what a customer-facing page would show.
func (b *bank) wantStatus(id string, want dedupe.State) {
	b.t.Helper()
	status, err := dedupe.StatusOf[string](b.t.Context(), b.dedupeClient(dedupe.Config{}), keyOf(id))
	basetest.Must(b.t, err)
	basetest.WantEqual(b.t, "the state of "+id, status.State, want)
}

// linesFile writes lines to a file, sets its modification time from the fake clock, and returns its path.
func (h *harness) linesFile(name string, lines ...string) string {
	path := h.file(name, strings.Join(lines, "\n")+"\n")
	basetest.Must(h.t, os.Chtimes(path, time.Now(), time.Now()))
	return path
}

// listTime waits one minute, as the runbook instructs, and returns the current time formatted for --as-of.
func listTime() string {
	time.Sleep(time.Minute)
	return time.Now().UTC().Format(time.RFC3339)
}
