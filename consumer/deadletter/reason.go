// Package deadletter names the reasons for which a consumer dead-letters a message.
//
// This package's API is promised: it changes only as docs/upgrading.md allows.
package deadletter

// Reason codes. They are stored with dead letters and label metrics.
const (
	MissingKey       = "idempotency_key_missing"
	MalformedKey     = "idempotency_key_malformed"
	MissingTenant    = "tenant_missing"
	UnknownOperation = "operation_unknown" // the message has no type, or one that the worker has no route for
	MalformedBody    = "body_malformed"
	KeyReuse         = "idempotency_key_reuse"
	SharedName       = "operation_name_shared"
	OlderThanWindow  = "older_than_window"
	MalformedCreated = "created_at_malformed"
	UnknownScheme    = "fingerprint_scheme_unknown"
	Failed           = "operation_failed"
	GivenUp          = "given_up" // the handler has ended the operation with dedupe.GiveUp
	Permanent        = "permanent"
	Exhausted        = "attempts_exhausted"
	Pending          = "outcome_pending"
	OutgoingUnsent   = "outgoing_unsent" // the operation took effect, but its messages could not be sent in time
	OutgoingLost     = "outgoing_lost"   // the operation took effect, but its unsent messages are gone
)
