// Package killtest kills workers with SIGKILL at each numbered point of their flow, starts them again, and counts what really happened.
//
// What is expected is the table here; docs/killpoints.md is made from it. The workers are the examples themselves, as processes, with
// a payment provider as another process, whose journal is the witness. Run them with go test -tags kill.
package killtest
