package worker

import (
	"slices"
	"time"
)

const (
	// minWidespreadKeys is how many keys must fail before the worker is a likelier cause than its messages.
	minWidespreadKeys = 3
	// widespreadWindow must be shorter than the "for" of the Prometheus alert ClaimonceWorkerUnhealthy. Otherwise that
	// alert would blame a worker that is idle after an outage.
	widespreadWindow = 5 * time.Minute
)

// recentFailures tells a poison message or one bad tenant from a failure that hits all messages of an operation.
// The worker's health reports the latter as FailingWidely, so that alerts don't blame a worker for one bad message. The
// zero value has seen no failure.
type recentFailures struct {
	latest        [minWidespreadKeys]keyFailure // of different keys, the newest first
	tenant        string                        // of the newest
	otherTenantAt time.Time                     // the latest failure of any other tenant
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
	replaced := slices.IndexFunc(r.latest[:], func(f keyFailure) bool { return f.key == key })
	if replaced < 0 {
		replaced = len(r.latest) - 1
	}
	copy(r.latest[1:], r.latest[:replaced])
	r.latest[0] = keyFailure{key, now}
}

// isWidespread reports whether enough keys have failed recently, and, if there are tenants, those of at least two.
func (r *recentFailures) isWidespread(multiTenant bool, now time.Time) bool {
	hasTenants := multiTenant && r.tenant != "" // multiTenant may be set only for another operation of the worker.
	from := now.Add(-widespreadWindow)
	return r.latest[minWidespreadKeys-1].at.After(from) && (!hasTenants || r.otherTenantAt.After(from))
}
