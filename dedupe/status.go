package dedupe

import (
	"context"
	"maps"
	"time"

	"github.com/claimonce/claimonce/internal/keytext"
	"github.com/claimonce/claimonce/store"
)

// A Phase says where an operation stands, in words that an application can show to its customers.
// Only [PhaseFailed] promises that nothing has happened. In any other phase, never send the request under a new key.
type Phase string

// The phases of an operation.
const (
	// PhaseNotSeen means that there is no record. The message is still queued, was never sent, or was refused before
	// its claim. Or the operation ended more than a window ago.
	PhaseNotSeen Phase = "not_seen"
	// PhasePending means that the operation is running, or may run again.
	PhasePending Phase = "pending"
	// PhaseUnknown means that an attempt may have taken effect, and nobody knows yet.
	PhaseUnknown Phase = "unknown"
	// PhaseDone means that the operation has taken effect.
	PhaseDone Phase = "done"
	// PhaseFailed means that the operation had no effect, and runs again only if a person says so.
	PhaseFailed Phase = "failed"
	// PhasePartlyDone means that a person has ended the operation after some of its steps took effect.
	PhasePartlyDone Phase = "partly_done"
)

// A Status is what is known about one operation. R is the type that its handler returns.
type Status[R any] struct {
	Phase Phase
	// Value is the handler's value. HasValue is false unless the phase is done and the value was stored. It is not
	// stored if it was too large or must not be replayed, or if a person has resolved or imported the operation.
	Value    R
	HasValue bool
	// ProviderIDs has an entry for each step that has taken effect, by its name. The step of a consumer.Call has the
	// operation's name. An id is empty if nobody knew it, or if the result must not be replayed.
	ProviderIDs map[string]string
	Labels      map[string]string
	// Reason is the handler's last error, or a person's reason. It is for your staff, and may quote the provider.
	Reason    string
	StartedAt time.Time // the first claim; zero if there is no record
	EndedAt   time.Time // zero unless the phase is done, failed or partly done
}

// StatusOf reads an operation's status. It costs one strongly consistent read, and one more call for a value in a
// blob store. It changes nothing, and needs no recovery. The ledger needs the workers' [Config].Results.
//
// A key without a record is no error: see [PhaseNotSeen]. The error wraps [ErrMissingKey] or [ErrMalformedKey] for a
// bad key, and [ErrNoResult] if the stored value does not fit R. If only the value cannot be read, the rest of the
// status is returned with the error.
func StatusOf[R any](ctx context.Context, ledger *Ledger, key Key) (Status[R], error) {
	// A worker that takes its keys from bodies allows more characters, without any setting.
	if err := ledger.ValidateKey(key); err != nil && !keytext.MayBeEncoded(key) {
		return Status[R]{}, err
	}
	rec, err := ledger.Load(ctx, key)
	if err != nil {
		return Status[R]{}, err
	}
	status := Status[R]{
		Phase: phaseOf(rec), ProviderIDs: providerIDs(rec), Labels: maps.Clone(rec.Labels), Reason: rec.Reason,
		StartedAt: rec.CreatedAt, EndedAt: rec.EndedAt,
	}
	if status.Phase != PhaseDone {
		return status, nil
	}
	res, err := ledger.Result(ctx, rec)
	if err != nil {
		return status, err
	}
	status.Value, status.HasValue, err = valueOf[R](key, res)
	return status, err
}

func phaseOf(rec store.Record) Phase {
	switch {
	case rec.State == store.StateAbsent:
		return PhaseNotSeen
	case rec.State == store.StateCompleted:
		return PhaseDone
	case rec.State == store.StateFailed && rec.HalfDone():
		return PhasePartlyDone
	case rec.State == store.StateFailed:
		return PhaseFailed
	case rec.InDoubt():
		return PhaseUnknown
	}
	return PhasePending
}

func providerIDs(rec store.Record) map[string]string {
	var ids map[string]string
	for _, mark := range rec.Marks {
		if mark.State != store.StepFinished {
			continue
		}
		if ids == nil {
			ids = map[string]string{}
		}
		ids[mark.Step] = mark.Text
	}
	return ids
}
