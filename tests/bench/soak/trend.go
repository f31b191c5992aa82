package soak

import (
	"errors"
	"math"
	"slices"
)

// A ResourceMetric is a measure of resource usage, such as heap size, that must stay flat during a run.
type ResourceMetric struct {
	Name, Unit string
	Samples    []float64
	Trend      GrowthTrend
}

// Metrics returns the run's metrics and their trends. Growth of up to 5% is tolerated because the allocator and the
// kernel round sizes up. Over half an hour at 200 messages per second, that amounts to about one byte per message.
func (r Result) Metrics() []ResourceMetric {
	const mib = 1 << 20
	all := []ResourceMetric{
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
		all[i].Trend = TrendOf(all[i].Samples, 0.05*median(all[i].Samples))
	}
	return all
}

// ErrGrows indicates that the run found a probable leak.
var ErrGrows = errors.New(
	"the worker's resource usage grows with the messages handled; run longer to tell a leak from a slow warm-up")

// CheckGrowth returns [ErrGrows] if any metric grew. It also returns an error if there are too few samples to tell.
func (r Result) CheckGrowth() error {
	if len(r.Samples) < 2*blocks {
		return errors.New("the run was too short to detect a trend")
	}
	for _, m := range r.Metrics() {
		if m.Trend.Grows {
			return ErrGrows
		}
	}
	return nil
}

// A GrowthTrend describes how a metric changed over a run.
type GrowthTrend struct {
	Level  float64 // median of the samples
	Growth float64 // estimated increase from the end of the warm-up to the last sample
	Noise  float64 // median distance of the samples from the trend line
	Rising bool    // the increase is statistically significant
	Grows  bool    // the increase is significant and exceeds the tolerance
}

const (
	// warmUp is the initial fraction of a run that is ignored while buffers and pools grow to their steady-state size.
	warmUp = 0.2
	// blocks is the number of groups that the samples are split into. The test compares the groups' medians because
	// adjacent samples are correlated, and treating them as independent would produce false trends.
	blocks = 12
	// criticalZ is the threshold for a one-sided Mann-Kendall test with a 1% false positive rate.
	criticalZ = 2.326
)

// TrendOf estimates the trend in samples. It reports growth only if the increase is statistically significant and
// exceeds the tolerated amount.
func TrendOf(samples []float64, tolerated float64) GrowthTrend {
	samples = samples[int(warmUp*float64(len(samples))):]
	t := GrowthTrend{Level: median(samples)}
	if len(samples) < blocks {
		return t
	}
	var medians []float64
	for i := range blocks {
		medians = append(medians, median(samples[i*len(samples)/blocks:(i+1)*len(samples)/blocks]))
	}
	slope := slopeOf(medians) * blocks / float64(len(samples)) // per sample
	t.Growth = slope * float64(len(samples)-1)
	residuals := make([]float64, len(samples))
	for i, v := range samples {
		residuals[i] = math.Abs(v - t.Level - slope*(float64(i)-float64(len(samples)-1)/2))
	}
	t.Noise = median(residuals)
	t.Rising = isRising(medians)
	t.Grows = t.Rising && t.Growth > tolerated
	return t
}

// slopeOf returns the median of all pairwise slopes (the Theil-Sen estimator), which is robust to short spikes.
func slopeOf(v []float64) float64 {
	var slopes []float64
	for i := range v {
		for j := i + 1; j < len(v); j++ {
			slopes = append(slopes, (v[j]-v[i])/float64(j-i))
		}
	}
	return median(slopes)
}

// isRising reports whether v has a significant upward trend according to the Mann-Kendall test.
func isRising(v []float64) bool {
	score, n := 0, float64(len(v))
	for i := range v {
		for j := i + 1; j < len(v); j++ {
			switch {
			case v[j] > v[i]:
				score++
			case v[j] < v[i]:
				score--
			}
		}
	}
	return float64(score-1) > criticalZ*math.Sqrt(n*(n-1)*(2*n+5)/18)
}

func median(v []float64) float64 {
	if len(v) == 0 {
		return 0
	}
	v = slices.Sorted(slices.Values(v))
	return (v[(len(v)-1)/2] + v[len(v)/2]) / 2
}
