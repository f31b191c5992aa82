// Package lambda runs examples/lambda as a real process on two AWS Lambda emulators, killing and freezing it
// mid-payment. The fake bank ignores idempotency keys, so any duplicate shows up in its list of payments. Run the tests
// with "bash .ci/run faults/lambda".
package lambda
