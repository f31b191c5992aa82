// Command checkout runs a shop in which one idempotency key protects a payment end to end, from the web page through
// the API, queue and worker to the provider. The code to copy is in the shop directory. Package demo stands in for your
// infrastructure and injects failures.
package main

import "github.com/claimonce/claimonce/examples/checkout/internal/demo"

func main() { demo.Main() }
