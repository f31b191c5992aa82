package main

import (
	"context"
	"errors"
	"testing"

	"github.com/claimonce/claimonce/consumer/consumertest"
)

func TestInvoiceIsRetriedAndItsDuplicateSkipped(t *testing.T) {
	t.Parallel()
	calls := 0
	send := func(context.Context, Invoice) error {
		calls++
		if calls == 1 {
			return errors.New("mail server busy")
		}
		return nil
	}
	m := consumertest.Message("invoice-17", Invoice{To: "ann@example.com"})
	status := consumertest.New(t).Run(config(send), m, m)
	if status != consumertest.Completed || calls != 2 {
		t.Errorf("got %s after %d calls, want completed after 2", status, calls)
	}
}
