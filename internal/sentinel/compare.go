package sentinel

import "errors"

// A comparison with a statement can be inconclusive for these reasons, for each of which the CLI suggests a flag.
var (
	ErrNoAmount        = errors.New("there is no amount to compare it with")
	ErrAmbiguousAmount = errors.New("is ambiguous, because its separator could mark either thousands or decimals")
)

// UnconfirmedIDs is a reason for not recording a payment that a statement shows. The CLI suggests a flag for it too.
const UnconfirmedIDs = "no completed step in the statement confirms that the id column holds the steps' ids"
