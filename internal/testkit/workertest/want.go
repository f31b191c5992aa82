package workertest

import "github.com/claimonce/claimonce/store"

// WantNoHandler checks that no handler ran.
func (r *Rig) WantNoHandler() {
	r.T.Helper()
	if ids := r.Order(); len(ids) != 0 {
		r.T.Errorf("handlers ran for %q, want none", ids)
	}
}

// WantNothingRan checks that no handler ran, and that the store got no call.
func (r *Rig) WantNothingRan() {
	r.T.Helper()
	r.WantNoHandler()
	if r.Store.Asked() != 0 {
		r.T.Errorf("%d calls to the store, want none", r.Store.Asked())
	}
}

// WantRuns checks how often the handler ran for an id.
func (r *Rig) WantRuns(id string, want int) {
	r.T.Helper()
	if got := r.Ran(id); got != want {
		r.T.Errorf("the handler ran %d times for %s, want %d", got, id, want)
	}
}

// WantState checks a record's state.
func (r *Rig) WantState(id string, want store.State) {
	r.T.Helper()
	if got := r.Store.Record(KeyOf(id)).State; got != want {
		r.T.Errorf("record %s is %s, want %s", id, got, want)
	}
}

// WantEmpty checks that every message was acked.
func (r *Rig) WantEmpty() {
	r.T.Helper()
	if n := r.Queue.Left(); n != 0 {
		r.T.Errorf("%d messages are left in the queue, want none", n)
	}
	if dead := r.Queue.Letters(); len(dead) != 0 {
		r.T.Errorf("dead letters: %+v, want none", dead)
	}
}

// WantDead checks that a message is a dead letter with this reason.
func (r *Rig) WantDead(id, reason string) DeadLetter {
	r.T.Helper()
	for _, d := range r.Queue.Letters() {
		if d.id == id {
			if d.Reason != reason {
				r.T.Errorf("dead letter %s has the reason %q, want %q", id, d.Reason, reason)
			}
			return d
		}
	}
	r.T.Errorf("message %s is no dead letter, want reason %q; journal: %q", id, reason, r.Queue.Journal.All())
	return DeadLetter{}
}
