package triage

// ErrReadOnly exports errReadOnly for tests.
var ErrReadOnly = errReadOnly

// DescribeRedrivePrecondition is exported so that tests can call it on records that they have modified directly.
var DescribeRedrivePrecondition = describeRedrivePrecondition
