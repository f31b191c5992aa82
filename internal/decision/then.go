package decision

// The consequences of decisions, as sentences. Advice and previews use the same words.
const (
	ThenCompleted = "Duplicates are answered from the record, and nothing runs again."
	ThenFailed    = "Duplicates get the failure until the record expires."
	ThenReleased  = "The next message or request with this key runs."
	ThenNewKeys   = "The next message or request with this key runs with new provider keys."
	ThenForgotten = "The next message or request with this key runs, even with different content."
	ThenDismissed = "It leaves the attention list. It still runs if its message arrives."
	ThenDropped   = "Its outgoing messages are never sent."
	ThenRedriven  = "Redrive it: the message goes back to the queue and runs."
)
