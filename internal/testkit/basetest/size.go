package basetest

import "testing"

// Exhaustive reports whether searches and simulations use their largest bounds. The race detector would make those
// take hours.
const Exhaustive = Long && !Race

// UsualOrExhaustive returns exhaustive in an [Exhaustive] run, and usual otherwise.
func UsualOrExhaustive[T any](usual, exhaustive T) T {
	if Exhaustive {
		return exhaustive
	}
	return usual
}

// CI fails a skipped test unless its message has this prefix. Keep it the same as in .ci/lib/tally.py.
const nightly = "left to the nightly run: "

// SkipIfShort skips a slow test under -short.
func SkipIfShort(tb testing.TB) {
	tb.Helper()
	if testing.Short() {
		tb.Skip(nightly + "run it without -short")
	}
}

// SkipUnlessLong acts like the build tag long, for a test whose file is needed by other tests too.
func SkipUnlessLong(tb testing.TB) {
	tb.Helper()
	if !Long {
		tb.Skip(nightly + "run it with -tags long")
	}
}

// SkipToJob skips a test that cannot run here, and names the nightly job of .ci/run that runs it.
func SkipToJob(tb testing.TB, job, reason string) {
	tb.Helper()
	tb.Skip(nightly + reason + "; run bash .ci/run " + job)
}
