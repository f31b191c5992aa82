//go:build !proof

package hostile_test

const messages, malformed = 300, 150
