// Command checkout is a shop in which one key protects a payment all the way: page, API, queue, worker, provider.
// Copy web/pay.js, api.go and worker.go. Package demo stands in for your infrastructure, and tries to break them.
package main

import (
	"embed"

	"github.com/claimonce/claimonce/examples/checkout/internal/demo"
)

// The API and the worker claim the same key, so each needs its own operation name.
const (
	operationAccept = "accept-payment"
	operationCharge = "charge"
)

//go:embed web
var web embed.FS

func main() { demo.Main(demo.Shop{Web: web, API: runAPI, Worker: runWorker}) }
