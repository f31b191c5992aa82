//go:build long

package testenv

// Long reports whether the tests were built with the tag long, as they are each night.
const Long = true
