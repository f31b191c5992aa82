// Package killtest kills workers with SIGKILL at each point of their flow, restarts them, and counts the payments in
// the journal of a separate provider process.
//
// Package killpoint lists the 15 points, and table_test.go has the expected outcome for each point, recovery and kind
// of provider. Where an operator must decide, the test looks the step up at the provider and resolves it. The workers
// are the program in the folder subject, and two examples.
//
//	bash .ci/run faults/kill
package killtest
