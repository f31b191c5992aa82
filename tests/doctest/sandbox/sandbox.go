// Package sandbox holds the sandbox test from docs/testing.md. That test is not in a test file, because CI rejects
// skipped tests. sandbox_internal_test.go runs it against a fake bank.
package sandbox

import (
	"context"
	"crypto/rand"
	"flag"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/claimonce/claimonce/consumer"
	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/queue"
)

// Refund stands in for the reader's type, as do bank, newBank and config. See examples/refund.
type Refund struct {
	Charge string
	Cents  int
}

type bank interface {
	refund(ctx context.Context, downstreamKey string, r Refund) (string, error)
	find(ctx context.Context, q reconcile.Query) (id string, found bool, err error)
}

var newBank func(url, secret string) bank

func config(b bank) consumer.Config {
	return consumer.Config{
		Operation: "refund", Handler: consumer.Call(b.refund), Recovery: reconcile.Lookup(2*time.Minute, b.find),
	}
}

var sandboxCharge = flag.String("sandbox", "", "the id of a sandbox charge to refund")

// TestSandbox makes real refunds, so it runs only on request.
func TestSandbox(t *testing.T) {
	if *sandboxCharge == "" {
		t.Skip("requires -sandbox")
	}
	secret := os.Getenv("SANDBOX_SECRET") // Never read the variable that your worker uses.
	if !strings.HasPrefix(secret, "sk_test_") {
		t.Fatal("SANDBOX_SECRET is not a test key")
	}
	messages := make([]queue.Message, 11) // With Lookup or Void, change 11 to the search's page size plus one.
	for i := range messages {
		messages[i] = consumertest.Message(rand.Text(), Refund{Charge: *sandboxCharge, Cents: 1})
	}
	consumertest.New(t).CheckRecovery(config(newBank("https://sandbox.bank.example", secret)), messages...)
}
