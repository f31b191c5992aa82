package firstrefund

import "github.com/claimonce/claimonce/consumer"

// Config returns the guide's worker, so that package doctest can test it with the HTTP client from docs/providers.md.
func Config(bank Bank) consumer.Config { return config(bank) }
