package ratelimit_test

import (
	"fmt"

	"github.com/claimonce/claimonce/consumer/ratelimit"
)

// Each tenant has its own limit, so a flood from one tenant does not affect the others.
func Example() {
	keys, err := ratelimit.New(ratelimit.Config{PerSecond: 1.0 / 3600, Burst: 2})
	if err != nil {
		panic(err)
	}

	// A consumer makes these calls once you set its TenantLimiter to keys.
	keys.Consume("acme")
	keys.Consume("acme")
	fmt.Println("acme:", keys.Available("acme"))
	fmt.Println("globex:", keys.Available("globex"))
	// Output:
	// acme: false
	// globex: true
}
