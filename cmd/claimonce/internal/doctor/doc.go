// Package doctor checks a worker's settings against its queue, dead-letter queue and store, and against the local
// clock. It reports each problem along with a suggested fix.
package doctor
