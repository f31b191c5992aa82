// Package malformed sends a worker a mix of malformed and valid messages over each transport. Every malformed message
// must be dead-lettered with the right reason, and every valid one must take effect once. Memory use must stay
// proportional to the amount of data sent.
package malformed
