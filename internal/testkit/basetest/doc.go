// Package basetest gives tests what the testing package lacks: sizes, seeds, fixed noise, a clean environment, a calmer
// garbage collector, and lines in the table of `make proof`. It imports only the standard library, so any test may use
// it.
package basetest
