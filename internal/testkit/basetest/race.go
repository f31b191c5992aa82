//go:build race

package basetest

// Race reports whether the tests were built with the race detector. It slows code down, so tests use Race to skip
// timing checks and long runs.
const Race = true
