// Package shop carries one idempotency key from a web page through an API and a queue to the bank. Copy this folder,
// implement [Provider], serve [Web] and [Shop.API], and run [Shop.Worker].
package shop

import (
	"context"
	"embed"
	"net/http"
	"time"
)

// The API and the worker claim the same key, so each needs its own operation name.
const (
	operationAccept = "accept-payment"
	operationCharge = "charge"
)

// Web holds the checkout page's files, under the "web" directory.
//
//go:embed web
var Web embed.FS

// A Shop holds what the API and the worker need from your program.
type Shop struct {
	// Queue is the URL of the SQS queue between the API and the worker. Table is the name of the DynamoDB table that
	// stores the records.
	Queue, Table string
	// Customer returns the request's authenticated account, or "" if there is none.
	Customer func(*http.Request) string
	Provider Provider
	// MaxLatency is the longest time it can take for a charge to complete and appear in Find. With a real provider,
	// expect minutes. If it is too short, Find can miss a late charge, and the customer pays twice.
	MaxLatency time.Duration
}

// A Provider is a payment provider that can look up charges by key but does not deduplicate them. Every request creates
// a charge, even if its key was used before.
type Provider interface {
	// Charge sends a single request and returns the charge's ID. It must classify errors as dedupe/provider does. The
	// provider keeps both keys, so you can still find the charge after its record has expired.
	Charge(ctx context.Context, key, orderKey string, c Charge) (id string, err error)
	// Find looks for the charge with this key. It must return an error unless it is certain of the answer.
	Find(ctx context.Context, key string) (id string, found bool, err error)
}
