package task

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"
)

// peakMemory is VmHWM: what getrusage calls the maximum a process inherits from the one that started it.
func peakMemory() (uint64, error) {
	status, err := os.ReadFile("/proc/self/status")
	if err != nil {
		return 0, fmt.Errorf("the comparison runs on Linux only: %w", err)
	}
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	number, _, _ := strings.Cut(strings.TrimSpace(rest), " ")
	kib, err := strconv.ParseUint(number, 10, 64)
	if err != nil {
		return 0, fmt.Errorf("the peak in /proc/self/status: %w", err)
	}
	return kib << 10, nil
}

// started is when the driver started this process.
func started() (time.Time, error) {
	ns, err := strconv.ParseInt(os.Getenv(StartedVariable), 10, 64)
	if err != nil {
		return time.Time{}, fmt.Errorf("%s: %w", StartedVariable, err)
	}
	return time.Unix(0, ns), nil
}

// StartedVariable is where the driver says when it started a contender, in nanoseconds since 1970.
const StartedVariable = "CLAIMONCE_BENCH_STARTED"
