package triage

// ErrReadOnly exports errReadOnly for tests.
var ErrReadOnly = errReadOnly
