package main

import (
	"context"
	"errors"
	"io/fs"
	"log"
	"os"
	"path/filepath"
)

// pay stands in for a provider that accepts idempotency keys. Replace it with a call to yours.
// It keeps one entry per key in the folder "paid", so it remembers keys when the worker restarts.
func pay(ctx context.Context, key string, r Refund) (refundID string, err error) {
	if err := os.MkdirAll("paid", 0o700); err != nil {
		return "", err
	}
	refundID = "re_" + key
	switch err := os.Mkdir(filepath.Join("paid", refundID), 0o700); {
	case errors.Is(err, fs.ErrExist):
		log.Printf("provider: already refunded %s", r.Charge)
		return refundID, nil
	case err != nil:
		return "", err
	}
	log.Printf("provider: refunded %d cents of %s", r.Cents, r.Charge)
	if r.Charge == "ch_hang" { // The missing answer gives you time to kill the worker.
		<-ctx.Done()
		return "", context.Cause(ctx)
	}
	return refundID, nil
}
