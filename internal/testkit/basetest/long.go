//go:build long

package basetest

// Long reports whether the tests were built with the tag long, as they are each night.
const Long = true
