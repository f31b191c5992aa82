// Package killtest kills workers with SIGKILL at each stage of message processing, restarts them, and counts the
// payments in the journal of a separate provider process.
//
// Package killpoint defines the 15 kill points, and table_test.go lists the expected outcome for each combination of
// kill point, recovery and provider. When an outcome requires an operator, the test queries the provider and resolves
// the step itself. The worker program is in the subject directory. To run the tests:
//
//	bash .ci/run faults/kill   # on DynamoDB emulators
//	bash .ci/run faults/pgkill # on PostgreSQL
//
// On PostgreSQL, the handlers that write a row use postgres.Tx, and their ledger has no unique constraint.
package killtest
