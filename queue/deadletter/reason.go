package deadletter

// The reasons for a dead letter. They are stored in [AttributeReason], and label metrics.
//
// A record is the stored state of an idempotency key, and its fingerprint is a hash of the first request. An effect is
// a change in the outside world, such as a payment.
const (
	MissingKey   = "idempotency_key_missing"   // the message has no key where the worker looks for one
	MalformedKey = "idempotency_key_malformed" // the worker does not accept the key
	// MissingTenant: the worker expects a tenant, and the message has no usable one.
	MissingTenant = "tenant_missing"
	// UnknownOperation: the message has no type, or one that the worker has no route for.
	UnknownOperation         = "operation_unknown"
	MalformedBody            = "body_malformed"             // the source or the handler cannot read the message
	KeyReuse                 = "idempotency_key_reuse"      // the key was used for another request
	OperationNameShared      = "operation_name_shared"      // SendTx or an HTTP route has the worker's operation name
	OlderThanWindow          = "older_than_window"          // the message is so old that its record may have expired
	MalformedCreatedAt       = "created_at_malformed"       // the worker cannot use the operation's creation time
	UnknownFingerprintScheme = "fingerprint_scheme_unknown" // the record's fingerprint was made with other settings
	Failed                   = "operation_failed"           // the operation has failed permanently, without an effect
	GivenUp                  = "given_up"                   // like Failed, but the handler returned dedupe.GiveUp
	Terminated               = "operation_terminated"       // ended, but may have taken effect: don't order again
	Permanent                = "permanent"                  // the failure is final, but a part may have taken effect
	Exhausted                = "attempts_exhausted"         // the operation has used up its attempts
	OutcomePending           = "outcome_pending"            // the outcome has been unknown for too long
	// OutboxUnsent: the operation completed, but its messages were not sent in time.
	OutboxUnsent = "outbox_unsent"
	OutboxLost   = "outbox_lost" // the operation completed, but its unsent messages are gone
)
