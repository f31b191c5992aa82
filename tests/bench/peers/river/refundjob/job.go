// Package refundjob defines the River job shared by the crash benchmark and its River worker.
package refundjob

import (
	"github.com/riverqueue/river"

	"github.com/claimonce/claimonce/tests/bench/task"
)

// Args are the arguments of the job.
type Args task.Refund

// Kind implements [river.JobArgs].
func (Args) Kind() string { return task.Operation }

// InsertOpts makes River skip a refund that is inserted a second time.
func (Args) InsertOpts() river.InsertOpts {
	return river.InsertOpts{UniqueOpts: river.UniqueOpts{ByArgs: true}}
}
