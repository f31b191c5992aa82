package basetest

import "testing"

// Exhaustive reports whether searches and simulations use their largest bounds. It is false under the race detector,
// which would make such runs take hours.
const Exhaustive = Long && !Race

// UsualOrExhaustive returns exhaustive in an [Exhaustive] run, and usual otherwise.
func UsualOrExhaustive[T any](usual, exhaustive T) T {
	if Exhaustive {
		return exhaustive
	}
	return usual
}

// CI treats a skipped test as a failure unless its message has this prefix. Keep it in sync with .ci/lib/tally.py.
const nightly = "left to the nightly run: "

// SkipIfShort skips a slow test under -short.
func SkipIfShort(tb testing.TB) {
	tb.Helper()
	if testing.Short() {
		tb.Skip(nightly + "run it without -short")
	}
}

// SkipUnlessLong skips the test unless the "long" build tag is set. Use it when the test's file cannot carry the tag
// because other tests depend on that file.
func SkipUnlessLong(tb testing.TB) {
	tb.Helper()
	if !Long {
		tb.Skip(nightly + "run it with -tags long")
	}
}

// SkipToJob skips a test that cannot run in this environment. The message names the nightly .ci/run job that runs it.
func SkipToJob(tb testing.TB, job, reason string) {
	tb.Helper()
	tb.Skip(nightly + reason + "; run bash .ci/run " + job)
}
