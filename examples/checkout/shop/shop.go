// Package shop carries one key from a web page through an API and a queue to the bank. Copy this folder, implement
// [Provider], serve [Web] and [Shop.API], and run [Shop.Worker].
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

// Web holds the page, in the folder "web".
//
//go:embed web
var Web embed.FS

// A Shop holds what the API and the worker need from your program.
type Shop struct {
	// Queue is the URL of the SQS queue between the API and the worker. Table names the DynamoDB table of records.
	Queue, Table string
	// Customer returns the authenticated account, or "".
	Customer func(*http.Request) string
	Provider Provider
	// MaxLatency is the longest time that a charge can need to take effect and to show up in Find. With a real
	// provider, that is minutes. If it is too short, Find can miss a late charge, and the customer pays twice.
	MaxLatency time.Duration
}

// A Provider charges every time it is asked, even for a key that it has seen. It can only look keys up.
type Provider interface {
	// Charge makes one request, and returns the charge's id. Its error is marked as package dedupe/provider does it.
	// The provider keeps both keys, so you can still find the charge after its record has expired.
	Charge(ctx context.Context, key, orderKey string, c Charge) (id string, err error)
	// Find looks for the charge with this key. It returns an error unless it is sure.
	Find(ctx context.Context, key string) (id string, found bool, err error)
}
