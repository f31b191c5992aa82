// Package killtest kills workers with SIGKILL at each numbered point of their flow, restarts them, and counts effects.
//
// A table here lists the expected outcomes, and tests/docs/killpoints.md is generated from it. The workers are the
// program in the folder subject and two examples, run as processes. The evidence is the journal of a separate payment
// provider process. Run go test -tags integration.
package killtest
