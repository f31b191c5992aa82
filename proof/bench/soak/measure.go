package soak

import "errors"

// A Measure is one of the things that must not grow.
type Measure struct {
	Name, Unit string
	Samples    []float64
	Trend      Trend
}

// Measures returns the measures of a run. Each may grow by 5%, because the allocator and the kernel round up. Over half
// an hour at 200 messages a second, that is about one byte per message.
func (r Result) Measures() []Measure {
	const mib = 1 << 20
	all := []Measure{
		{Name: "live heap after a collection", Unit: "MiB"},
		{Name: "resident memory", Unit: "MiB"},
		{Name: "goroutines"},
	}
	for _, s := range r.Samples {
		for i, v := range []float64{float64(s.Heap) / mib, float64(s.Resident) / mib, float64(s.Goroutines)} {
			all[i].Samples = append(all[i].Samples, v)
		}
	}
	for i := range all {
		all[i].Trend = Of(all[i].Samples, 0.05*median(all[i].Samples))
	}
	return all
}

// ErrGrows says that the run found a leak, or what looks like one.
var ErrGrows = errors.New(
	"what the worker needs grows with the messages it has seen; a longer run tells a leak from a late rise")

// Verdict is nil where nothing grows. A run of few samples proves nothing.
func (r Result) Verdict() error {
	if len(r.Samples) < 2*blocks {
		return errors.New("the run was too short to tell anything")
	}
	for _, m := range r.Measures() {
		if m.Trend.Grows {
			return ErrGrows
		}
	}
	return nil
}
