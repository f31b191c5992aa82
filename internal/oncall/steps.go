package oncall

import "github.com/claimonce/claimonce/store"

// NoEffect is the status of a step in [store.StepNotBegun]. Its request may have been sent, and turned away.
const NoEffect = "tried, no effect"

// A Step is a [store.Mark] as a person sees it.
type Step struct {
	store.Mark

	Status      string // finished, declined, in doubt, running or NoEffect
	Interrupted bool
	ProviderID  string
	Refusal     string
	Keys        []string // the keys that the provider may know it by, the newest first
}

// Steps explains the steps of a record, in their order. It leaves out the ids of a completed operation, because an id
// is often the result itself.
func (d Desk) Steps(rec store.Record) []Step {
	steps := d.StepsWithIDs(rec)
	if rec.State == store.StateCompleted {
		for i := range steps {
			steps[i].ProviderID, steps[i].Text = "", ""
		}
	}
	return steps
}

// StepsWithIDs is [Desk.Steps] for a person who may see the result.
func (d Desk) StepsWithIDs(rec store.Record) (steps []Step) {
	running := rec.State == store.StateInProgress && d.Advise(rec).Cause != CauseAbandoned
	for _, m := range rec.Marks {
		s := Step{Mark: m, Status: m.State.String(), Refusal: m.Text, Keys: rec.DownstreamKeys(m.Step)}
		switch m.State {
		case store.StepNotBegun:
			s.Status = NoEffect
		case store.StepOpen, store.StepInDoubt:
			if s.Status, s.Interrupted = "in doubt", true; running && m.State == store.StepOpen {
				s.Status = "running"
			}
		case store.StepFinished:
			s.ProviderID, s.Refusal = m.Text, ""
			fallthrough
		case store.StepDeclined:
			s.Keys = append(s.Keys, earlierKeys(rec, m.Step)...)
		}
		steps = append(steps, s)
	}
	return steps
}

// earlierKeys returns a step's keys from before a person gave the operation new ones. The step may have ended then.
func earlierKeys(rec store.Record, step string) (keys []string) {
	for rec.KeyEpoch > 0 {
		rec.KeyEpoch--
		keys = append(keys, rec.DownstreamKeys(step)...)
	}
	return keys
}
