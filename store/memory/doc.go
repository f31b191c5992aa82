// Package memory is the reference [dedupe.Store]: the smallest that keeps the contract. It is for tests and
// experiments. Its records are gone when the process ends.
package memory
