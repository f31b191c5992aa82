package task

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"runtime/pprof"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// runTimeout ends a run, because a contender that has lost a message would wait for it forever.
const runTimeout = 10 * time.Minute

// A RunMeter counts the messages of a run and measures it.
type RunMeter struct {
	task    Task
	stop    context.CancelFunc
	profile *os.File // nil: none is asked for
	handled atomic.Int64
	began   resourceUsage
	first   atomic.Int64 // nanoseconds since 1970, of the first handled message
	last    atomic.Int64 // and of the last that counts
}

// Main is the main function of each contender, a consumer program that the benchmark compares. It reads the [Task] from
// the command line, calls run, and prints the measurements as JSON. The context ends once enough messages are handled.
// run must then acknowledge them and return.
func Main(run func(context.Context, Task, *RunMeter) error) {
	if err := measureContender(run); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func measureContender(run func(context.Context, Task, *RunMeter) error) error {
	if len(os.Args) != 2 {
		return errors.New("this program is started by the comparison: make bench-compare")
	}
	var t Task
	if err := json.Unmarshal([]byte(os.Args[1]), &t); err != nil {
		return fmt.Errorf("the task: %w", err)
	}
	timed, cancel := context.WithTimeout(context.Background(), runTimeout)
	defer cancel()
	ctx, stop := context.WithCancel(timed)
	defer stop()
	m := &RunMeter{task: t, stop: stop}
	if t.Shared {
		go func() {
			_, _ = io.Copy(io.Discard, os.Stdin)
			stop()
		}()
	}
	if t.Profile != "" {
		var err error
		m.profile, err = os.Create(t.Profile)
		if err != nil {
			return fmt.Errorf("the profile: %w", err)
		}
	}
	if err := run(ctx, t, m); err != nil {
		return err
	}
	if m.profile != nil {
		pprof.StopCPUProfile()
		if err := m.profile.Close(); err != nil {
			return fmt.Errorf("the profile: %w", err)
		}
	}
	if timed.Err() != nil {
		return fmt.Errorf("after %v only %d of %d messages were handled", runTimeout, m.handled.Load(), t.Messages)
	}
	return m.report(os.Stdout)
}

// StartMeasuring starts the measurement: call it when all is set up, before the first message is asked for.
func (m *RunMeter) StartMeasuring() {
	if m.profile != nil {
		if err := pprof.StartCPUProfile(m.profile); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
	}
	m.began = currentUsage()
}

// Handle is the handler of every contender. If the task has a provider, it pays there, and passes the charge as the
// idempotency key. Otherwise it only counts.
func (m *RunMeter) Handle(r Refund) (Receipt, error) {
	if r.Charge == "" {
		return Receipt{}, errors.New("a refund of nothing")
	}
	if m.task.Provider != "" {
		id, err := m.task.Payer().Pay(context.Background(), r.Charge, r)
		return Receipt{ID: id}, err
	}
	n := m.handled.Add(1)
	if n == 1 {
		m.first.Store(time.Now().UnixNano())
	}
	if m.task.Shared {
		m.last.Store(time.Now().UnixNano())
	} else if n == int64(m.task.Messages) {
		m.last.Store(time.Now().UnixNano())
		m.stop()
	}
	return Receipt{ID: r.Charge}, nil
}

// HandleBody decodes a refund, and calls Handle.
func (m *RunMeter) HandleBody(body []byte) (Receipt, error) {
	r, err := DecodeRefund(body)
	if err != nil {
		return Receipt{}, err
	}
	return m.Handle(r)
}

func (m *RunMeter) report(w io.Writer) error {
	end := currentUsage()
	start, err := processStartTime()
	if err != nil {
		return err
	}
	peak, err := peakMemory()
	if err != nil {
		return err
	}
	return json.NewEncoder(w).Encode(Report{
		CPU: (end.cpu - m.began.cpu).Seconds(), Wall: time.Unix(0, m.last.Load()).Sub(m.began.at).Seconds(),
		StartUp: time.Unix(0, m.first.Load()).Sub(start).Seconds(), Peak: peak,
		Mallocs: end.mallocs - m.began.mallocs, Bytes: end.bytes - m.began.bytes, Handled: int(m.handled.Load()),
	})
}

type resourceUsage struct {
	at             time.Time
	cpu            time.Duration
	mallocs, bytes uint64
}

func currentUsage() resourceUsage {
	cpu := ProcessCPUTime()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return resourceUsage{time.Now(), cpu, m.Mallocs, m.TotalAlloc}
}

// ProcessCPUTime is the user and system time of this process so far.
func ProcessCPUTime() time.Duration {
	var r syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &r) // cannot fail for the process itself
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}

// peakMemory reads VmHWM. The maximum that getrusage reports is of no use, since a process inherits it from its parent.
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

// processStartTime is when the driver started this process.
func processStartTime() (time.Time, error) {
	ns, err := strconv.ParseInt(os.Getenv(EnvStartedAt), 10, 64)
	if err != nil {
		return time.Time{}, fmt.Errorf("%s: %w", EnvStartedAt, err)
	}
	return time.Unix(0, ns), nil
}

// EnvStartedAt is where the driver says when it started a contender, in nanoseconds since 1970.
const EnvStartedAt = "CLAIMONCE_BENCH_STARTED"
