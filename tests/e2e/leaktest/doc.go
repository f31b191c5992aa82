// Package leaktest checks that a worker leaves no goroutine behind, as a user's goleak check would. Its tests use real
// sockets, because idle connections are what keeps goroutines alive, and they cannot run in parallel with other tests.
package leaktest
