// Package lambda runs examples/lambda as a real process on two emulators of AWS Lambda, and kills and freezes it. The
// bank ignores keys, so its own list of payments shows any second payment. Run it with: bash .ci/run faults/lambda
package lambda
