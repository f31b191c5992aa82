// Package queueflags finds a worker's queue or topic, and its dead letters, from command-line flags.
package queueflags
