package main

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

// A bank is a shop whose worker pays each refund in one Call. It books every request, even under a key that it knows,
// so only the records prevent a second payment.
type bank struct {
	*shop

	recovery  dedupe.Recovery
	responses []error  // for the next requests; the last one repeats
	paid      []int    // in cents
	keys      []string // the downstream key of each payment
}

// withBank sets the operation and the tenant for all commands.
func withBank(t *testing.T, f func(t *testing.T, b *bank)) {
	t.Helper()
	onCall(t, func(t *testing.T, h *harness) {
		h.env["CLAIMONCE_OPERATION"] = "refund"
		h.tenant = "acme"
		b := &bank{shop: openShop(h), recovery: dedupe.AtMostOnce()}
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

// drain runs the worker until the queue is empty. The bank gives these responses, or pays if there are none.
func (b *bank) drain(responses ...error) {
	b.t.Helper()
	b.responses = responses
	b.emptiesTheQueue()
}

func (b *bank) order(id string, cents int, responses ...error) {
	b.t.Helper()
	b.enqueue(id, cents)
	b.drain(responses...)
}

// redriveAll sends back every dead letter that any flag can send back, and lets the bank pay.
func (b *bank) redriveAll(wantCode int) string {
	b.t.Helper()
	out := b.does("redrive --queue refunds --invalid --yes", wantCode)
	b.drain()
	return out
}

// lose does what a restore does to a young record.
func (b *bank) lose(id string) {
	_, err := dynamodb.NewFromConfig(b.aws()).DeleteItem(b.t.Context(), &dynamodb.DeleteItemInput{
		TableName: new("claimonce"),
		Key:       map[string]types.AttributeValue{"id": &types.AttributeValueMemberS{Value: keyOf(id).StoreID()}},
	})
	basetest.Must(b.t, err)
}

// wantPaid takes the amounts in ascending order.
func (b *bank) wantPaid(want ...int) {
	b.t.Helper()
	if got := slices.Sorted(slices.Values(b.paid)); !slices.Equal(got, want) {
		b.t.Errorf("the bank has paid %v, want %v", got, want)
	}
}

// wantStatus checks what the customer's page is told.
func (b *bank) wantStatus(id string, want dedupe.State) {
	b.t.Helper()
	status, err := dedupe.StatusOf[string](b.t.Context(), b.dedupeClient(dedupe.Config{}), keyOf(id))
	basetest.Must(b.t, err)
	basetest.WantEqual(b.t, "the state of "+id, status.State, want)
}

// linesFile writes a file that is dated in fake time, and returns its path.
func (h *harness) linesFile(name string, lines ...string) string {
	path := h.file(name, strings.Join(lines, "\n")+"\n")
	basetest.Must(h.t, os.Chtimes(path, time.Now(), time.Now()))
	return path
}

// listTime waits a minute, as the runbook says, and returns the value for --as-of.
func listTime() string {
	time.Sleep(time.Minute)
	return time.Now().UTC().Format(time.RFC3339)
}
