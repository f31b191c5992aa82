// Package basetest gives tests what the testing package lacks: sizes, seeds, random bytes, a clean environment,
// less garbage collection, and lines in the table of `make exhaustive`. It imports only the standard library, so any
// test may use it.
package basetest
