//go:build proof

package hostile_test

const messages, malformed = 17_000, 10_000
