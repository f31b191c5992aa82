package triage

// ErrReadOnly lets the tests name this error.
var ErrReadOnly = errReadOnly

// DescribeRedrivePrecondition lets the tests ask about a record that they have changed by hand.
var DescribeRedrivePrecondition = describeRedrivePrecondition
