//go:build race

package basetest

// Race reports whether the tests were built with the race detector.
const Race = true
