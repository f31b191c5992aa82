// Package basetest provides general test helpers for scaling and skipping slow tests, choosing seeds, generating random
// bytes, isolating the environment, tuning garbage collection, and adding to the summary that `make exhaustive` prints.
// It imports only the standard library, so any test may use it.
package basetest
