package worker

import (
	"slices"
	"time"
)

const (
	// minWidespreadKeys is how many distinct keys must fail before we suspect the worker rather than the messages.
	minWidespreadKeys = 3
	// widespreadWindow must be shorter than the "for" duration of the Prometheus alert ClaimonceWorkerUnhealthy.
	// Otherwise the alert would fire for a worker that is merely idle after an outage.
	widespreadWindow = 5 * time.Minute
)

// recentFailures distinguishes a poison message or one bad tenant from a failure that affects all of an operation's
// messages. Health reports the latter as FailingWidely, so that alerts don't blame a worker for one bad message. The
// zero value is ready to use.
type recentFailures struct {
	latest        [minWidespreadKeys]keyFailure // most recent failures with distinct keys, newest first
	tenant        string                        // tenant of the most recent failure
	otherTenantAt time.Time                     // when any other tenant last failed
}

type keyFailure struct {
	key string
	at  time.Time
}

func (r *recentFailures) add(tenant, key string, now time.Time) {
	if tenant != r.tenant {
		r.tenant = tenant
		r.otherTenantAt = r.latest[0].at
	}
	i := slices.IndexFunc(r.latest[:], func(f keyFailure) bool { return f.key == key })
	if i < 0 {
		i = len(r.latest) - 1
	}
	copy(r.latest[1:], r.latest[:i])
	r.latest[0] = keyFailure{key, now}
}

// isWidespread reports whether at least minWidespreadKeys keys have failed recently. If the operation has tenants, the
// recent failures must also span at least two of them.
func (r *recentFailures) isWidespread(multiTenant bool, now time.Time) bool {
	hasTenants := multiTenant && r.tenant != "" // multiTenant is worker-wide; this operation may have no tenants.
	cutoff := now.Add(-widespreadWindow)
	return r.latest[minWidespreadKeys-1].at.After(cutoff) && (!hasTenants || r.otherTenantAt.After(cutoff))
}
