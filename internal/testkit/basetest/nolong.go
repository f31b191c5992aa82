//go:build !long

package basetest

// Long reports whether the tests were built with the "long" build tag, as they are in nightly runs.
const Long = false
