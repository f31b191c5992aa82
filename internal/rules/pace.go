package rules

import "time"

// A Pace is the unit of the waits for a provider's search. It is a minute, except in tests and demos.
type Pace time.Duration

// PaceOf returns the pace for a configuration. Only tests and demos expect a lookup within seconds. Their pace is much
// faster than that, so that they are not slowed down if their payments are resent one at a time.
func PaceOf(lease, maxLatency time.Duration) Pace {
	const testLimit, speedup = 10 * time.Second, 20
	if lease < testLimit && maxLatency < testLimit-lease {
		return Pace((lease + maxLatency) / speedup)
	}
	return Pace(time.Minute)
}

// Minutes returns n minutes at this pace.
func (p Pace) Minutes(n float64) time.Duration { return time.Duration(n * float64(p)) }
