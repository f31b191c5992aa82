// Package recordjson defines the JSON that several commands print for a record. Scripts depend on its field names.
package recordjson

import (
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/payloadhash"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// Record is the --json form of a record, the stored state of one idempotency key. Scripts depend on the JSON field
// names. See [store.Record] for the meaning of the stored fields.
type Record struct {
	ID             string `json:"id"` // usable as the KEY argument of other commands
	Tenant         string `json:"tenant,omitempty"`
	Operation      string `json:"operation"`
	Key            string `json:"key"`
	KeyHash        string `json:"key_hash"` // the hash shown in logs, metrics and dead letters
	Role           string `json:"role,omitempty"`
	ReconcileGroup string `json:"reconcile_group,omitempty"` // the queue or service that made the last claim

	State      dedupe.State     `json:"state"`
	Reason     string           `json:"reason,omitempty"`
	ReasonCode store.ReasonCode `json:"reason_code,omitempty"`
	EndedBy    string           `json:"ended_by,omitempty"` // operator who resolved, terminated or imported the key
	Imported   bool             `json:"imported,omitempty"`

	Labels map[string]string `json:"labels,omitempty"`

	Fingerprint string `json:"fingerprint,omitempty"` // request hash; set only if it is an HMAC or with --result

	Exhausted   bool      `json:"exhausted,omitempty"`   // out of attempts, or no message arrived to trigger a retry
	WasUnknown  bool      `json:"was_unknown,omitempty"` // the outcome is or was unknown
	LongOutage  bool      `json:"long_outage,omitempty"` // the provider has been unavailable for four hours
	AttentionAt time.Time `json:"attention_at,omitzero"`
	Retrying    bool      `json:"retrying,omitempty"` // the operation needed attention but is now being retried

	NeedsOperator bool `json:"needs_operator,omitempty"` // as in dedupe.Status
	BlindLookup   bool `json:"blind_lookup,omitempty"`   // the lookup misses payments, so no search can be trusted

	Recovery      string              `json:"recovery,omitempty"` // recovery strategy used by the last claim
	RecoveryMode  string              `json:"recovery_mode,omitempty"`
	Attempt       int                 `json:"attempt,omitempty"`
	UnknownEffect store.UnknownEffect `json:"unknown_effect,omitempty"` // possible side effect, even if harmless
	Partial       bool                `json:"partial,omitempty"`        // the operation is partially completed
	Steps         []Step              `json:"steps,omitempty"`

	SuccessRejected bool `json:"success_rejected,omitempty"` // the handler may have paid outside a step

	Events []HistoryEntry `json:"events,omitempty"` // the record's own history

	CreatedAt         time.Time `json:"created_at,omitzero"`       // time of the first claim
	FirstAttemptAt    time.Time `json:"first_attempt_at,omitzero"` // first claim since a retry was last allowed
	UnavailableSince  time.Time `json:"unavailable_since,omitzero"`
	ClaimedAt         time.Time `json:"claimed_at,omitzero"`
	EndedAt           time.Time `json:"ended_at,omitzero"`
	DecidedAt         time.Time `json:"decided_at,omitzero"` // time of the last operator decision
	LockedUntil       time.Time `json:"locked_until,omitzero"`
	SearchAfter       time.Time `json:"search_after,omitzero"` // provider searches are unreliable before this time
	ReconcileUntil    time.Time `json:"reconcile_until,omitzero"`
	ResendAt          time.Time `json:"resend_at,omitzero"` // the earliest resend of a payment if it is not found
	ReconcileAttempts int       `json:"reconcile_attempts,omitempty"`
	ExpiresAt         time.Time `json:"expires_at,omitzero"`

	OutboxCount int       `json:"outbox_count,omitempty"`
	SentAt      time.Time `json:"sent_at,omitzero"`
	Result      *Result   `json:"result,omitempty"`
	Revision    string    `json:"revision,omitempty"` // the value to pass to --if-revision

	Messages []OutboxMessage `json:"messages,omitempty"` // set only with --result
	History  []audit.Entry   `json:"history,omitempty"`  // the audit trail; set only with --audit-table

	// These fields are only for the text that inspect prints.
	StatusText string `json:"-"` // human-readable state
	Restarted  bool   `json:"-"` // whether an operator reset the attempt count
	ShowsGroup bool   `json:"-"`
	ShowsLease bool   `json:"-"` // whether to print the lease's expiry time
}

// A Step is one step of a [Record].
type Step struct {
	Name          string    `json:"name"`
	StartedAt     time.Time `json:"started_at"`
	State         string    `json:"state"` // started, unknown, not_started, completed or declined
	ProviderID    string    `json:"provider_id,omitempty"`
	DeclineReason string    `json:"decline_reason,omitempty"`
	// DownstreamKeys are the idempotency keys that the step may have sent to the provider, the newest first.
	DownstreamKeys []string `json:"downstream_keys"`

	StatusText string `json:"-"` // human-readable state
}

// A HistoryEntry is the JSON form of a [store.HistoryEntry].
type HistoryEntry struct {
	At        time.Time `json:"at"`
	Event     string    `json:"event"`
	Step      string    `json:"step,omitempty"`
	AttemptAt time.Time `json:"attempt_at,omitzero"`
	OrEarlier bool      `json:"or_earlier,omitempty"`
	Operator  string    `json:"operator,omitempty"`
	Text      string    `json:"text,omitempty"`
	Omitted   int       `json:"omitted_before,omitempty"`
	Until     time.Time `json:"until,omitzero"`
}

// A Result is the stored result of a handler.
type Result struct {
	Status        int    `json:"status,omitempty"`
	ContentType   string `json:"content_type,omitempty"`
	OmittedReason string `json:"omitted,omitempty"` // why there is no body
	Body          []byte `json:"body,omitempty"`    // base64-encoded; set only with --result
}

// An OutboxMessage is a message that an operation has stored to be sent.
type OutboxMessage struct {
	To         string            `json:"to"`
	Operation  string            `json:"operation,omitempty"`
	Key        string            `json:"key"`
	Group      string            `json:"group,omitempty"`
	Attributes map[string]string `json:"attributes,omitempty"`
	Body       []byte            `json:"body,omitempty"`       // base64-encoded
	Unreadable bool              `json:"unreadable,omitempty"` // the body is encrypted or corrupt
}

// NewOutboxMessages returns the JSON form of decoded outbox messages.
func NewOutboxMessages(messages []store.OutboxMessage) (views []OutboxMessage) {
	for _, m := range messages {
		views = append(views, OutboxMessage{
			To: m.To, Operation: m.Operation, Key: m.Key, Group: m.Group, Attributes: m.Attributes,
			Body: m.Body, Unreadable: m.Encoding != "",
		})
	}
	return views
}

// New returns the JSON form of rec. It omits the result's body and the outbox messages.
func New(client *triage.Client, rec store.Record) Record {
	advice := client.Advise(rec)
	cause := advice.Cause
	v := Record{
		ID: rec.Key.StoreID(), Tenant: rec.Key.Tenant, Operation: rec.Key.Operation, Key: rec.Key.ID,
		KeyHash: rec.Key.Hash(), Role: string(rec.Role), ReconcileGroup: rec.Recovery.ReconcileGroup,
		Labels: rec.Labels, ShowsGroup: client.ReconcileGroupsMatter(rec),

		State: client.StateOf(rec), Reason: rec.Reason, ReasonCode: rec.ReasonCode,
		EndedBy: rec.EndedBy, Imported: rec.Imported, StatusText: client.StatusText(rec),
		ShowsLease: rec.State == store.StateInProgress || rec.State == store.StateUnknown,

		Exhausted:  rec.Attention.Reasons&store.AttentionExhausted != 0,
		WasUnknown: rec.Attention.Reasons&store.AttentionUnknown != 0,
		LongOutage: cause == triage.CauseUnavailable, AttentionAt: rec.Attention.At,
		Retrying: cause == triage.CauseRetrying, NeedsOperator: advice.NeedsOperator,

		Recovery: rec.Recovery.Name, Attempt: rec.Retry.Attempt,
		UnknownEffect: rec.UnknownEffect, Partial: rec.Partial(), SuccessRejected: rec.SuccessRejected,
		Restarted: rec.Retry.Restarts > 0,

		CreatedAt: rec.CreatedAt, EndedAt: rec.EndedAt, DecidedAt: rec.DecidedAt, ExpiresAt: rec.ExpiresAt,
		FirstAttemptAt: rec.Retry.FirstAttemptAt, UnavailableSince: rec.Retry.UnavailableSince,
		ClaimedAt: rec.Lease.ClaimedAt, LockedUntil: rec.Lease.LockedUntil, SearchAfter: client.SearchableAt(rec),
		ReconcileUntil: rec.Reconcile.Until, ReconcileAttempts: rec.Reconcile.Attempts,

		OutboxCount: rec.Outbox.Count, SentAt: rec.Outbox.SentAt, Revision: client.OperatorVisibleRevision(rec),
	}
	if v.State == dedupe.StateUnknown {
		v.ResendAt = advice.NextAttemptAt
	}
	if cause == triage.CauseBlindLookup {
		v.BlindLookup, v.SearchAfter = true, time.Time{}
	}
	if v.Recovery != "" {
		v.RecoveryMode = rec.Recovery.Mode.String()
	}
	// Show the fingerprint only if it is an HMAC. A plain hash could be brute-forced to reveal private parts of the
	// request, such as a card number.
	if payloadhash.IsHMAC(rec.Fingerprint) {
		v.Fingerprint = rec.Fingerprint
	}
	v.Steps = NewSteps(client.DescribeSteps(rec))
	for _, e := range rec.History {
		v.Events = append(v.Events, HistoryEntry(e))
	}
	if r := rec.Result; r != nil {
		v.Result = &Result{Status: r.Status, ContentType: r.ContentType, OmittedReason: r.Omitted}
	}
	return v
}

// NewSteps returns the JSON form of steps.
func NewSteps(steps []triage.StepView) (views []Step) {
	for _, s := range steps {
		views = append(views, Step{
			Name: s.Name, StartedAt: s.StartedAt, State: s.State.String(), ProviderID: s.ProviderID,
			DownstreamKeys: s.DownstreamKeys,
			DeclineReason:  s.DeclineReason,
			StatusText:     s.Status,
		})
	}
	return views
}

// A BulkItem is the --json output for one key of a bulk decision.
type BulkItem struct {
	ID         string `json:"id"`
	Action     string `json:"action"` // "planned" in a preview, "decided" afterwards, or "skipped"
	SkipReason string `json:"skip_reason,omitempty"`
}
