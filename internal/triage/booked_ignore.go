package triage

// An IgnorableLineError is one cause of an inconclusive comparison: a statement line that lacks an amount or a status,
// as an opening balance does. It lets the CLI suggest the flag that excludes the line.
type IgnorableLineError struct {
	Location string // such as "line 2 of bank.csv"
	Rule     string // a column=pattern pair that matches no other line of that file
}

func (e IgnorableLineError) Error() string { return e.Location + " lacks an amount or a status" }
