// Package storekill tests a running worker whose store is killed with SIGKILL.
// Run it with: bash .ci/run faults/kill
package storekill
