package main

import (
	"encoding/json"
	"time"

	"github.com/claimonce/claimonce/internal/decision"
	"github.com/claimonce/claimonce/internal/digester"
	"github.com/claimonce/claimonce/internal/oncall"
	"github.com/claimonce/claimonce/ops/audit"
	"github.com/claimonce/claimonce/store"
)

// view is a record as --json prints it. Scripts depend on the JSON names.
type view struct {
	ID        string `json:"id"` // the KEY argument of other commands
	Tenant    string `json:"tenant,omitempty"`
	Operation string `json:"operation"`
	Key       string `json:"key"`
	KeyHash   string `json:"key_hash"` // as in logs, metrics and dead letters
	State     string `json:"state"`
	Role      string `json:"role,omitempty"`
	Reason    string `json:"reason,omitempty"`
	Source    string `json:"source,omitempty"` // of the last claim; only its finders are asked

	Labels map[string]string `json:"labels,omitempty"`

	Fingerprint string `json:"fingerprint,omitempty"` // if it was made with a secret, or with inspect --result

	Exhausted   bool      `json:"exhausted,omitempty"`    // its attempts are used up, or no message came
	WasUnknown  bool      `json:"was_unknown,omitempty"`  // its outcome is or was unknown
	LongRefused bool      `json:"long_refused,omitempty"` // the provider has refused it for four hours
	AttentionAt time.Time `json:"attention_at,omitzero"`
	UnderWay    bool      `json:"under_way,omitempty"` // still listed, but running again or about to

	Recovery      string     `json:"recovery,omitempty"` // two names if the record fits both
	Attempt       int        `json:"attempt,omitempty"`
	MayHaveEffect bool       `json:"may_have_effect,omitempty"` // also if a repeat is harmless
	HalfDone      bool       `json:"half_done,omitempty"`       // a step took effect
	Steps         []stepView `json:"steps,omitempty"`

	CreatedAt      time.Time `json:"created_at,omitzero"`       // the first claim
	FirstAttemptAt time.Time `json:"first_attempt_at,omitzero"` // since the last answer of a finder or a person
	RefusedSince   time.Time `json:"refused_since,omitzero"`
	ClaimedAt      time.Time `json:"claimed_at,omitzero"`
	EndedAt        time.Time `json:"ended_at,omitzero"`
	ImportedBy     string    `json:"imported_by,omitempty"`
	LockedUntil    time.Time `json:"locked_until,omitzero"`
	TakenUntil     time.Time `json:"taken_until,omitzero"` // by a reconciler
	Questions      int       `json:"questions,omitempty"`
	ExpiresAt      time.Time `json:"expires_at,omitzero"`

	Outgoing     int         `json:"outgoing,omitempty"`
	DispatchedAt time.Time   `json:"dispatched_at,omitzero"`
	Result       *resultView `json:"result,omitempty"`
	Revision     string      `json:"revision,omitempty"` // for --if-revision

	History []audit.Entry `json:"history,omitempty"` // with --audit-table

	status string // the state in words
}

type stepView struct {
	Step          string    `json:"step"`
	At            time.Time `json:"at"`
	State         string    `json:"state"` // open, in_doubt, not_begun, finished or declined
	ProviderID    string    `json:"provider_id,omitempty"`
	DeclineReason string    `json:"decline_reason,omitempty"`
	// Keys that the provider may know the effect by, the newest first.
	Keys []string `json:"downstream_keys"`

	status string // in words
}

type resultView struct {
	Status      int    `json:"status,omitempty"`
	ContentType string `json:"content_type,omitempty"`
	Missing     string `json:"missing,omitempty"` // why there is no body
	Body        []byte `json:"body,omitempty"`    // with --result; in base64
}

func (a *app) viewOf(rec store.Record) view {
	cause := a.desk.Advise(rec).Cause
	v := view{
		ID: rec.Key.StoreID(), Tenant: rec.Key.Tenant, Operation: rec.Key.Operation, Key: rec.Key.ID,
		KeyHash: rec.Key.Hash(), Role: string(rec.Role), UnderWay: cause == oncall.CauseRetrying,
		LongRefused: cause == oncall.CauseRefused, RefusedSince: rec.RefusedSince,
		State: rec.State.String(), Reason: rec.Reason, Source: rec.Source, Labels: rec.Labels, HalfDone: rec.HalfDone(),
		Exhausted:  rec.NeedsAttention&store.AttentionExhausted != 0,
		WasUnknown: rec.NeedsAttention&store.AttentionUnknown != 0, AttentionAt: rec.AttentionAt,
		Attempt: rec.Attempt, MayHaveEffect: rec.MayHaveEffect, CreatedAt: rec.CreatedAt,
		FirstAttemptAt: rec.FirstAttemptAt, ClaimedAt: rec.ClaimedAt, EndedAt: rec.EndedAt, ImportedBy: rec.ImportedBy,
		LockedUntil: rec.LockedUntil, TakenUntil: rec.TakenUntil, Questions: rec.Questions, ExpiresAt: rec.ExpiresAt,
		Outgoing: rec.Outgoing, DispatchedAt: rec.DispatchedAt, Revision: decision.Revision(rec),
		Recovery: oncall.Recovery(rec), status: a.desk.Status(rec),
	}
	if digester.Keyed(rec.Fingerprint) {
		v.Fingerprint = rec.Fingerprint
	}
	v.Steps = stepViews(a.desk.Steps(rec))
	if r := rec.Result; r != nil {
		v.Result = &resultView{Status: r.Status, ContentType: r.ContentType, Missing: r.Omitted}
	}
	return v
}

func stepViews(steps []oncall.Step) (views []stepView) {
	for _, s := range steps {
		views = append(views, stepView{
			Step: s.Step, At: s.At, State: s.State.String(), ProviderID: s.ProviderID, Keys: s.Keys,
			DeclineReason: s.DeclineReason,
			status:        s.Status,
		})
	}
	return views
}

// print writes one line of JSON.
func (a *app) print(v any) error { return json.NewEncoder(a.out).Encode(v) }

// printEach writes one line of JSON per item.
func printEach[T, V any](a *app, items []T, view func(T) V) error {
	for _, item := range items {
		if err := a.print(view(item)); err != nil {
			return err
		}
	}
	return nil
}
