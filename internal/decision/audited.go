package decision

// OutcomeIntended is the Outcome of an audit entry that is stored before an operator acts.
const OutcomeIntended = "intended"

// The stored values of an audit entry's Answer. The comments of audit.Entry explain them.
const (
	AnswerFinished = "finished"
	AnswerNoEffect = "no_effect"
	AnswerDeclined = "declined"
)
