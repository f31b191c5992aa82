package main

import (
	"crypto/rand"
	"flag"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stripe/stripe-go/v85"

	"github.com/claimonce/claimonce/consumer/consumertest"
	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/queue"
)

var sandbox = flag.Bool("sandbox", false, "create a charge and refund it in the Stripe sandbox of $STRIPE_TEST_KEY")

// TestSandbox checks that Stripe behaves as the worker's recovery assumes. The README explains how to run it.
func TestSandbox(t *testing.T) {
	if !*sandbox {
		t.Skip("requires -sandbox")
	}
	key := os.Getenv("STRIPE_TEST_KEY") // The worker's own variable may hold a live key.
	if !strings.HasPrefix(key, "sk_test_") && !strings.HasPrefix(key, "rk_test_") {
		t.Fatal("nothing was sent, because STRIPE_TEST_KEY is not a test key; it must begin with sk_test_ or rk_test_")
	}
	url := stripe.APIURL
	if mock := os.Getenv("CLAIMONCE_STRIPE_ENDPOINT"); mock != "" {
		t.Log("using the mock at", mock)
		url = newProxy().start(t, mock)
	}
	r := newRefunds(key, url)
	charge := newCharge(t, r.client)

	// The worker also relies on Stripe's idempotency keys, in case a refund takes longer than maxLatency to appear.
	t.Run("SameKey", func(t *testing.T) {
		cfg := config(r)
		cfg.Recovery = dedupe.SameKey(24 * time.Hour)
		consumertest.New(t).CheckRecovery(cfg, refundMessages(charge, 2)...)
	})
	t.Run("Lookup", func(t *testing.T) {
		consumertest.New(t).CheckRecovery(config(r), refundMessages(charge, 11)...) // Stripe lists 10 per page.
	})
}

func refundMessages(charge string, n int) []queue.Message {
	messages := make([]queue.Message, n)
	for i := range messages {
		messages[i] = consumertest.Message(rand.Text(), Refund{Charge: charge, Cents: 100})
	}
	return messages
}
