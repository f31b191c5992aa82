// Package compare checks a provider's statement, such as a bank's CSV export, against the stored records. It finds
// payments that were made twice, never made, or made without a record. docs/reconciliation.md is the guide.
//
//	lines, err := compare.ReadStatement("june.csv", file, columns)
//	found, err := compare.Run(ctx, client, compare.Statement{Scope: scope, Lines: lines, From: june, To: july})
//
// After the records were lost, [FindPaid] says which of a producer's keys the statement has paid. Record those with
// "claimonce import", as docs/restore.md shows.
//
// This package's API is not promised: any release may change it.
//
// # How lines are matched
//
// The unit of comparison is the step: one call to the provider (dedupe.Step). A step in a loop has one iteration per
// item, named like "pay/line-7". A line of the statement belongs to a step if it contains the step's downstream key,
// the idempotency key that the provider was given, or the id that the provider returned. The cell that should hold the
// key is the line's reference. A step can have had several keys, because some retries get a new one.
package compare
