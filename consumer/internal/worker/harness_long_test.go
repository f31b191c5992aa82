//go:build long

package worker_test

func init() { inCostlyBubble = inBubble } //nolint:gochecknoinits // The override depends on the build tag.
