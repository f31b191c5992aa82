// Package producertest holds SendTx and the relay to the same tests on DynamoDB and PostgreSQL, with real kills.
package producertest
