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

// limit is for one run: a contender that has lost a message would wait for it for ever.
const limit = 10 * time.Minute

// A Lap counts the messages of a run and measures it.
type Lap struct {
	task    Task
	stop    context.CancelFunc
	profile *os.File // nil: none is asked for
	handled atomic.Int64
	began   usage
	first   atomic.Int64 // nanoseconds since 1970, of the first handled message
	last    atomic.Int64 // and of the last that counts
}

// Main runs a contender. The context ends once enough messages are handled. run must then acknowledge them and return.
func Main(run func(context.Context, Task, *Lap) error) {
	if err := lap(run); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func lap(run func(context.Context, Task, *Lap) error) error {
	if len(os.Args) != 2 {
		return errors.New("this program is started by the comparison: make bench-compare")
	}
	var t Task
	if err := json.Unmarshal([]byte(os.Args[1]), &t); err != nil {
		return fmt.Errorf("the task: %w", err)
	}
	timed, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	ctx, stop := context.WithCancel(timed)
	defer stop()
	l := &Lap{task: t, stop: stop}
	if t.Shared {
		go func() {
			_, _ = io.Copy(io.Discard, os.Stdin)
			stop()
		}()
	}
	if t.Profile != "" {
		var err error
		if l.profile, err = os.Create(t.Profile); err != nil {
			return fmt.Errorf("the profile: %w", err)
		}
	}
	if err := run(ctx, t, l); err != nil {
		return err
	}
	if l.profile != nil {
		pprof.StopCPUProfile()
		if err := l.profile.Close(); err != nil {
			return fmt.Errorf("the profile: %w", err)
		}
	}
	if timed.Err() != nil {
		return fmt.Errorf("after %v only %d of %d messages were handled", limit, l.handled.Load(), t.Messages)
	}
	return l.report(os.Stdout)
}

// Begin starts the measurement: call it when all is set up, before the first message is asked for.
func (l *Lap) Begin() {
	if l.profile != nil {
		if err := pprof.StartCPUProfile(l.profile); err != nil {
			fmt.Fprintln(os.Stderr, err)
		}
	}
	l.began = used()
}

// Handle is the handler of every contender: it does nothing but count.
func (l *Lap) Handle(r Refund) (Receipt, error) {
	if r.Charge == "" {
		return Receipt{}, errors.New("a refund of nothing")
	}
	n := l.handled.Add(1)
	if n == 1 {
		l.first.Store(time.Now().UnixNano())
	}
	if l.task.Shared {
		l.last.Store(time.Now().UnixNano())
	} else if n == int64(l.task.Messages) {
		l.last.Store(time.Now().UnixNano())
		l.stop()
	}
	return Receipt{ID: r.Charge}, nil
}

// HandleBody is Decode and Handle.
func (l *Lap) HandleBody(body []byte) (Receipt, error) {
	r, err := Decode(body)
	if err != nil {
		return Receipt{}, err
	}
	return l.Handle(r)
}

func (l *Lap) report(w io.Writer) error {
	end := used()
	start, err := started()
	if err != nil {
		return err
	}
	peak, err := peakMemory()
	if err != nil {
		return err
	}
	return json.NewEncoder(w).Encode(Report{
		CPU: (end.cpu - l.began.cpu).Seconds(), Wall: time.Unix(0, l.last.Load()).Sub(l.began.at).Seconds(),
		StartUp: time.Unix(0, l.first.Load()).Sub(start).Seconds(), Peak: peak,
		Mallocs: end.mallocs - l.began.mallocs, Bytes: end.bytes - l.began.bytes, Handled: int(l.handled.Load()),
	})
}

type usage struct {
	at             time.Time
	cpu            time.Duration
	mallocs, bytes uint64
}

func used() usage {
	cpu := OwnCPU()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return usage{time.Now(), cpu, m.Mallocs, m.TotalAlloc}
}

// OwnCPU is the user and system time of this process so far.
func OwnCPU() time.Duration {
	var r syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &r) // cannot fail for the process itself
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}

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
