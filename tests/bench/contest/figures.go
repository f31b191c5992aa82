package contest

import (
	"cmp"
	"slices"
)

// ContenderStats holds the median measurements across a contender's runs, per message where applicable.
type ContenderStats struct {
	Contender
	Runs       int
	CPU        float64 // microseconds
	CPUMin     float64
	CPUMax     float64
	Throughput float64 // messages per second
	Mallocs    float64
	Bytes      float64
	Peak       float64 // peak memory usage of the process, in MiB
	StartUp    float64 // milliseconds to the first handled message
	Calls      map[string]float64
	Units      float64 // DynamoDB write capacity units
}

// SummarizeRuns computes the statistics for c from runs, which must not be empty.
func SummarizeRuns(c Contender, runs []RunResult) ContenderStats {
	f := ContenderStats{Contender: c, Runs: len(runs), Calls: map[string]float64{}}
	each := func(of func(r RunResult, n float64) float64) []float64 {
		var out []float64
		for _, r := range runs {
			out = append(out, of(r, float64(r.Plan.Messages)))
		}
		slices.Sort(out)
		return out
	}
	cpu := each(func(r RunResult, n float64) float64 { return r.CPU * 1e6 / n })
	f.CPU = median(cpu)
	f.CPUMin, f.CPUMax = cpu[0], cpu[len(cpu)-1]
	f.Throughput = median(each(func(r RunResult, n float64) float64 { return n / r.Wall }))
	f.Mallocs = median(each(func(r RunResult, n float64) float64 { return float64(r.Mallocs) / n }))
	f.Bytes = median(each(func(r RunResult, n float64) float64 { return float64(r.Bytes) / n }))
	f.Peak = median(each(func(r RunResult, _ float64) float64 { return float64(r.Peak) / (1 << 20) }))
	f.StartUp = median(each(func(r RunResult, _ float64) float64 { return r.StartUp * 1e3 }))
	f.Units = median(each(func(r RunResult, n float64) float64 { return r.Stats.Units / n }))
	for _, r := range runs {
		for name := range r.Stats.Calls {
			f.Calls[name] = median(each(func(r RunResult, n float64) float64 {
				return float64(r.Stats.Calls[name]) / n
			}))
		}
	}
	return f
}

func median[T cmp.Ordered](sorted []T) T { return sorted[len(sorted)/2] }

// CallsPerMessage returns the total number of API calls per message.
func (s ContenderStats) CallsPerMessage() float64 {
	sum := 0.0
	for _, n := range s.Calls {
		sum += n
	}
	return sum
}
