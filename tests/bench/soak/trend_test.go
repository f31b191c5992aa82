package soak_test

import (
	"errors"
	"math"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/claimonce/claimonce/tests/bench/soak"
)

// noisySamples simulates half an hour of samples taken five seconds apart. Each sample is the sum of a baseline of 100,
// autocorrelated noise, and the value of shape at that point in the run.
func noisySamples(seed uint64, shape func(part float64) float64) []float64 {
	const samples = 360
	rnd := rand.New(rand.NewPCG(seed, 0))
	v, drift := make([]float64, samples), 0.0
	for i := range v {
		drift = 0.5*drift + rnd.NormFloat64()
		v[i] = 100 + drift + 2*rnd.Float64() + shape(float64(i)/samples)
	}
	return v
}

func TestTrendOfDetectsLeaks(t *testing.T) {
	t.Parallel()
	for name, shape := range map[string]func(float64) float64{
		"steady growth":           func(part float64) float64 { return 10 * part },
		"stepwise growth":         func(part float64) float64 { return 2 * math.Floor(6*part) },
		"growth with heavy noise": func(part float64) float64 { return 12*part + 5*math.Sin(200*part) },
		"slowing growth":          func(part float64) float64 { return 12 * math.Sqrt(part) },
		"late growth":             func(part float64) float64 { return 30 * max(0, part-0.5) },
		"growth with spikes": func(part float64) float64 {
			return 10*part + 50*math.Floor(1.1*math.Mod(20*part, 1))
		},
	} {
		for seed := range uint64(100) {
			if trend := soak.TrendOf(noisySamples(seed, shape), 5); !trend.Grows {
				t.Errorf("%s, seed %d: leak not detected: %+v", name, seed, trend)
			}
		}
	}
}

func TestTrendOfIgnoresHarmlessVariation(t *testing.T) {
	t.Parallel()
	for name, shape := range map[string]func(float64) float64{
		"only noise":         func(float64) float64 { return 0 },
		"flat after warm-up": func(part float64) float64 { return 40 * min(1, 6*part) },
		"oscillating":        func(part float64) float64 { return 20 * math.Sin(40*part) },
		"falling":            func(part float64) float64 { return -10 * part },
		"one burst":          func(part float64) float64 { return 100 * math.Floor(1.02*math.Mod(part+0.1, 1)) },
		"within tolerance":   func(part float64) float64 { return 3 * part },
	} {
		for seed := range uint64(100) {
			if trend := soak.TrendOf(noisySamples(seed, shape), 5); trend.Grows {
				t.Errorf("%s, seed %d: falsely reported as a leak: %+v", name, seed, trend)
			}
		}
	}
}

// With too few samples, TrendOf must neither report growth nor panic.
func TestTrendOfReportsNoGrowthWithTooFewSamples(t *testing.T) {
	t.Parallel()
	for n := range 16 {
		if trend := soak.TrendOf(make([]float64, n), 0); trend.Grows {
			t.Errorf("%d samples: %+v", n, trend)
		}
	}
}

// fakeResult returns a result in which memory usage is flat and the goroutine count increases by leak with every
// sample.
func fakeResult(samples, leak int) soak.Result {
	r := soak.Result{Plan: soak.RunPlan{Duration: time.Hour}}
	for i := range samples {
		r.Samples = append(r.Samples, soak.ResourceSample{
			After: time.Duration(i+1) * time.Second, Heap: 3 << 20, Resident: 30 << 20, Goroutines: 50 + i*leak,
		})
	}
	return r
}

func TestCheckGrowthRejectsLeaksAndShortRuns(t *testing.T) {
	t.Parallel()
	if err := fakeResult(100, 0).CheckGrowth(); err != nil {
		t.Errorf("got %v for a flat run", err)
	}
	if err := fakeResult(100, 1).CheckGrowth(); !errors.Is(err, soak.ErrGrows) {
		t.Errorf("got %v for a run that leaks one goroutine per second, want ErrGrows", err)
	}
	if err := fakeResult(10, 0).CheckGrowth(); err == nil {
		t.Error("CheckGrowth accepted a run with only ten samples, want an error")
	}
}
