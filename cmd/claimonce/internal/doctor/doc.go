// Package doctor compares a worker's settings with its queue, its dead letters, its store and this machine's clock.
// It reports each problem with its fix.
package doctor
