package contest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/internal/testkit/subprocess"
	"github.com/claimonce/claimonce/tests/bench/server"
	"github.com/claimonce/claimonce/tests/bench/task"
)

// ServerCommand is the subcommand that runs this program as the benchmark server.
const ServerCommand = "serve"

// A Harness builds and measures the contenders, the consumer programs that the benchmark compares. A separate server
// process provides their queue and table, so that its CPU time is not charged to them. The server prepares one run at a
// time, so a Harness is not safe for concurrent use.
type Harness struct {
	folder    string // directory for the compiled programs
	process   *subprocess.Process
	requests  *json.Encoder
	responses *json.Decoder
}

// StartHarness starts the server process. Call Close to stop it.
func StartHarness(ctx context.Context) (*Harness, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("locating the current executable: %w", err)
	}
	cmd := exec.CommandContext(ctx, self, ServerCommand) //nolint:gosec // re-executes the current binary
	cmd.Stderr = os.Stderr
	h := &Harness{}
	h.folder, err = os.MkdirTemp("", "claimonce-bench")
	if err != nil {
		return nil, fmt.Errorf("creating the build directory: %w", err)
	}
	h.process, err = subprocess.Start(cmd)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("starting the server: %w", err), os.RemoveAll(h.folder))
	}
	h.requests = json.NewEncoder(h.process.Stdin)
	h.responses = json.NewDecoder(h.process.Stdout)
	return h, nil
}

// Close stops the server and deletes the compiled programs.
func (h *Harness) Close() error {
	return errors.Join(h.process.Stdin.Close(), h.process.Wait(), os.RemoveAll(h.folder))
}

// BuildContender compiles a contender's program.
func (h *Harness) BuildContender(ctx context.Context, c Contender) error {
	return BuildProgram(ctx, c.Program, h.programPath(c))
}

// BuildProgram compiles the program in folder, a directory in this module, and writes the executable to file.
func BuildProgram(ctx context.Context, folder, file string) error {
	cmd := exec.CommandContext(ctx, "go", "build", "-o", file, "./"+folder) //nolint:gosec // a package in this module
	if script := filepath.Join(folder, "build.sh"); fileExists(script) {
		cmd = exec.CommandContext(ctx, "bash", script, file) //nolint:gosec // a script in this module
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("building %s: %w\n%s", folder, err, out)
	}
	return nil
}

func fileExists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

func (h *Harness) programPath(c Contender) string {
	return filepath.Join(h.folder, filepath.Base(c.Program))
}

// CallServer sends a request to the server and waits for the response. The soak test calls it directly instead of using
// [Harness.RunContender].
func (h *Harness) CallServer(req server.Request) (server.Response, error) {
	var a server.Response
	if err := h.requests.Encode(req); err != nil {
		return a, fmt.Errorf("calling the server: %w", err)
	}
	if err := h.responses.Decode(&a); err != nil {
		return a, fmt.Errorf("reading the server's response: %w", err)
	}
	if a.Error != "" {
		return a, fmt.Errorf("server error: %s", a.Error)
	}
	return a, nil
}

// A RunPlan specifies the workload and concurrency of a run.
type RunPlan struct {
	server.Request
	Workers   int
	Processes int    // 0 means 1
	Profiles  string // directory for each contender's CPU profile; empty disables profiling
}

// A RunResult holds the measurements from a single run of a contender.
type RunResult struct {
	Plan  RunPlan
	Stats server.RunStats
	task.Report
}

// RunContender runs c according to p and returns the measurements. It fails if c did not process every message.
func (h *Harness) RunContender(ctx context.Context, c Contender, p RunPlan) (RunResult, error) {
	p.Transport = c.Transport
	prepared, err := h.CallServer(p.Request)
	if err != nil {
		return RunResult{}, err
	}
	t := *prepared.Task
	t.Messages = p.Messages
	t.Workers = p.Workers
	t.Variant = c.Variant
	if p.Profiles != "" {
		name := strings.ToLower(strings.NewReplacer(" ", "-", ",", "").Replace(c.Transport + " " + c.Name))
		t.Profile = filepath.Join(p.Profiles, name+".pprof")
	}
	r := RunResult{Plan: p}
	if p.Processes > 1 {
		r.Report, err = h.runProcesses(ctx, c, t, p.Processes)
	} else {
		r.Report, err = runProcess(ctx, h.programPath(c), t, nil)
	}
	if err != nil {
		return r, fmt.Errorf("%s: %w", c.Name, err)
	}
	a, err := h.CallServer(server.Request{Stats: true})
	if err != nil {
		return r, err
	}
	r.Stats = *a.Stats
	if r.Stats.Left > 0 || r.Handled < p.Messages || t.Table != "" && r.Stats.Records != p.Messages {
		return r, fmt.Errorf("%s did not finish: out of %d messages, it handled %d, left %d, and wrote %d records",
			c.Name, p.Messages, r.Handled, r.Stats.Left, r.Stats.Records)
	}
	return r, nil
}

// runProcess runs a contender process to completion and returns its report. If several processes share the queue, each
// runs until its stdin is closed.
func runProcess(ctx context.Context, program string, t task.Task, stdin io.Reader) (task.Report, error) {
	var r task.Report
	cmd, err := t.Command(ctx, program)
	if err != nil {
		return r, err
	}
	var out, problems bytes.Buffer
	cmd.Stdin = stdin
	cmd.Stdout, cmd.Stderr = &out, &problems
	if err := cmd.Run(); err != nil {
		return r, fmt.Errorf("%w\n%s", err, problems.Bytes()[:min(2000, problems.Len())])
	}
	_, _ = os.Stderr.Write(problems.Bytes()) // Show errors even if the run succeeded, since they affect timing.
	if err := json.Unmarshal(out.Bytes(), &r); err != nil {
		return r, fmt.Errorf("decoding the contender's report: %w", err)
	}
	return r, nil
}

// RunRounds runs the contenders in turn, several times, so that other load on the machine affects them all. Each round
// starts with a different contender. A contender that fails is dropped, and its error is returned.
func (h *Harness) RunRounds(
	ctx context.Context, all []Contender, rounds int, plan func(Contender) RunPlan, progress io.Writer,
) ([]ContenderStats, []error) {
	runs, out := make([][]RunResult, len(all)), make([]error, len(all))
	for i, c := range all {
		out[i] = h.BuildContender(ctx, c)
	}
	for round := range rounds {
		for k := range all {
			i := (k + round) % len(all)
			if out[i] != nil || ctx.Err() != nil {
				continue
			}
			r, err := h.RunContender(ctx, all[i], plan(all[i]))
			if err != nil {
				out[i] = err
				continue
			}
			runs[i] = append(runs[i], r)
			fmt.Fprintf(progress, "round %d of %d: %-5s %-35s %7.1f µs CPU per message\n",
				round+1, rounds, all[i].Transport, all[i].Name, r.CPU*1e6/float64(r.Plan.Messages))
		}
	}
	var figures []ContenderStats
	var errs []error
	for i, c := range all {
		if out[i] != nil {
			errs = append(errs, out[i])
		} else if len(runs[i]) > 0 {
			figures = append(figures, SummarizeRuns(c, runs[i]))
		}
	}
	if ctx.Err() != nil {
		errs = append(errs, ctx.Err())
	}
	return figures, errs
}

// runProcesses runs several processes against the same queue and merges their reports. It polls the server until the
// queue is empty; these polls are excluded from the call counts.
func (h *Harness) runProcesses(ctx context.Context, c Contender, t task.Task, processes int) (task.Report, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	t.Shared = true
	var mu sync.Mutex
	var sum task.Report
	var errs []error
	var running sync.WaitGroup
	var ends []io.Closer
	for range processes {
		r, w := io.Pipe()
		ends = append(ends, w)
		running.Go(func() {
			one, err := runProcess(ctx, h.programPath(c), t, r)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				errs = append(errs, err)
				cancel() // Otherwise the other processes would wait for the messages that this one received.
				return
			}
			sum = mergeReports(sum, one)
		})
	}
	waitErr := h.awaitEmptyQueue(ctx)
	if waitErr != nil {
		cancel()
	}
	for _, e := range ends {
		_ = e.Close()
	}
	running.Wait()
	return sum, errors.Join(append(errs, waitErr)...)
}

func (h *Harness) awaitEmptyQueue(ctx context.Context) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		a, err := h.CallServer(server.Request{Stats: true, Left: true})
		if err != nil || a.Stats.Left == 0 {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// mergeReports combines the reports of two concurrent processes by summing their costs and taking the longer durations.
func mergeReports(a, b task.Report) task.Report {
	return task.Report{
		CPU: a.CPU + b.CPU, Mallocs: a.Mallocs + b.Mallocs, Bytes: a.Bytes + b.Bytes,
		Peak: a.Peak + b.Peak, Handled: a.Handled + b.Handled,
		Wall: max(a.Wall, b.Wall), StartUp: max(a.StartUp, b.StartUp),
	}
}
