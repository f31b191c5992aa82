// Package worker rebuilds a worker's source and consumer from command-line flags. The consumer never runs.
// It only says what the real worker would do with a message.
package worker
