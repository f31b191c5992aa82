// Package malformed sends a worker a mix of malformed and good messages over each transport. Every bad message must be
// dead-lettered with its reason, and every good one must take effect once. Memory use must be bounded by what was sent.
package malformed
