// Package queueflags resolves command-line flags to a worker's queue or topic and its dead-letter destination.
package queueflags
