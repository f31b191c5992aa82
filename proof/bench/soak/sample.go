package soak

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"strings"
	"time"
)

// sample prints what the process has, until the context ends.
func sample(ctx context.Context, every time.Duration, l *ledger, lines *json.Encoder) error {
	start := time.Now()
	tick := time.NewTicker(every)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
		}
		s, err := now()
		if err != nil {
			return err
		}
		s.After, s.Handled = time.Since(start), l.account().Effects
		if err := lines.Encode(line{Sample: &s}); err != nil {
			return fmt.Errorf("a sample: %w", err)
		}
	}
}

func now() (Sample, error) {
	runtime.GC()
	runtime.GC() // what a sync.Pool holds outlives one
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	resident, err := residentMemory()
	return Sample{Heap: m.HeapAlloc, Resident: resident, Goroutines: runtime.NumGoroutine()}, err
}

// residentMemory is VmRSS. https://man7.org/linux/man-pages/man5/proc_pid_status.5.html
func residentMemory() (uint64, error) {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return 0, fmt.Errorf("the soak runs on Linux only: %w", err)
	}
	_, rest, _ := strings.Cut(string(status), "VmRSS:")
	number, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
	kib, err := strconv.ParseUint(number, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("the resident memory in /proc/self/status: %w", err)
	}
	return kib << 10, nil
}
