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
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/claimonce/claimonce/proof/bench/server"
	"github.com/claimonce/claimonce/proof/bench/task"
)

// ServerCommand is how this program is told to be the server.
const ServerCommand = "serve"

// A Hall is where contests take place: the server process, and the built programs.
type Hall struct {
	folder  string // of the built programs
	process *exec.Cmd
	in      io.WriteCloser
	orders  *json.Encoder
	answers *json.Decoder
}

// Open starts the server. Close ends it.
func Open(ctx context.Context) (*Hall, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("finding this program: %w", err)
	}
	h := &Hall{process: exec.CommandContext(ctx, self, ServerCommand)} //nolint:gosec // this program
	h.process.Stderr = os.Stderr
	if h.in, err = h.process.StdinPipe(); err != nil {
		return nil, fmt.Errorf("the server: %w", err)
	}
	out, err := h.process.StdoutPipe()
	if err != nil {
		return nil, fmt.Errorf("the server: %w", err)
	}
	if h.folder, err = os.MkdirTemp("", "claimonce-bench"); err != nil {
		return nil, fmt.Errorf("a place for programs: %w", err)
	}
	if err := h.process.Start(); err != nil {
		return nil, errors.Join(fmt.Errorf("the server: %w", err), os.RemoveAll(h.folder))
	}
	h.orders, h.answers = json.NewEncoder(h.in), json.NewDecoder(out)
	return h, nil
}

// Close ends the server and forgets the programs.
func (h *Hall) Close() error {
	return errors.Join(h.in.Close(), h.process.Wait(), os.RemoveAll(h.folder))
}

// Build compiles a contender's program. The error says why it cannot take part.
func (h *Hall) Build(ctx context.Context, c Contender) error {
	//nolint:gosec // a folder of this module
	cmd := exec.CommandContext(ctx, "go", "build", "-o", h.program(c), "./"+c.Program)
	if script := filepath.Join(c.Program, "build.sh"); exists(script) {
		cmd = exec.CommandContext(ctx, "bash", script, h.program(c)) //nolint:gosec // a file of this module
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s cannot be built: %w\n%s", c.Program, err, out)
	}
	return nil
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

func (h *Hall) program(c Contender) string { return filepath.Join(h.folder, filepath.Base(c.Program)) }

// Ask gives the server an order: for [Hall.Run] and for loads that are no contest.
func (h *Hall) Ask(o server.Order) (server.Answer, error) {
	var a server.Answer
	if err := h.orders.Encode(o); err != nil {
		return a, fmt.Errorf("asking the server: %w", err)
	}
	if err := h.answers.Decode(&a); err != nil {
		return a, fmt.Errorf("the server's answer: %w", err)
	}
	if a.Error != "" {
		return a, fmt.Errorf("the server: %s", a.Error)
	}
	return a, nil
}

// A Plan is the size of a run.
type Plan struct {
	server.Order
	Workers   int
	Processes int    // 0 means 1
	Profiles  string // folder for profiles of the CPU, one for each contender; none if empty
}

// A Run is one contender's, once.
type Run struct {
	Plan  Plan
	Tally server.Tally
	task.Report
}

// Run has one contender do the work of a plan, and refuses figures of work that was not done.
func (h *Hall) Run(ctx context.Context, c Contender, p Plan) (Run, error) {
	p.Transport = c.Transport
	prepared, err := h.Ask(p.Order)
	if err != nil {
		return Run{}, err
	}
	t := *prepared.Task
	t.Messages, t.Workers, t.Variant = p.Messages, p.Workers, c.Variant
	if p.Profiles != "" {
		name := strings.ToLower(strings.NewReplacer(" ", "-", ",", "").Replace(c.Transport + " " + c.Name))
		t.Profile = filepath.Join(p.Profiles, name+".pprof")
	}
	r := Run{Plan: p}
	if p.Processes > 1 {
		r.Report, err = h.together(ctx, c, t, p.Processes)
	} else {
		r.Report, err = start(ctx, h.program(c), t, nil)
	}
	if err != nil {
		return r, fmt.Errorf("%s: %w", c.Name, err)
	}
	a, err := h.Ask(server.Order{Tally: true})
	if err != nil {
		return r, err
	}
	r.Tally = *a.Tally
	if r.Tally.Left > 0 || r.Handled < p.Messages || c.Transport == sqs && r.Tally.Records != p.Messages {
		return r, fmt.Errorf("%s has not done the work: of %d messages it handled %d, left %d, and wrote %d records",
			c.Name, p.Messages, r.Handled, r.Tally.Left, r.Tally.Records)
	}
	return r, nil
}

// start runs one process to its end. stdin, if any, ends a shared run.
func start(ctx context.Context, program string, t task.Task, stdin io.Reader) (task.Report, error) {
	var r task.Report
	arg, err := json.Marshal(t)
	if err != nil {
		return r, fmt.Errorf("the task: %w", err)
	}
	cmd := exec.CommandContext(ctx, program, string(arg)) //nolint:gosec // built by Build
	var out, problems bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, &out, &problems
	cmd.Env = append(os.Environ(), task.StartedVariable+"="+strconv.FormatInt(time.Now().UnixNano(), 10))
	if err := cmd.Run(); err != nil {
		return r, fmt.Errorf("%w\n%s", err, problems.Bytes()[:min(2000, problems.Len())])
	}
	_, _ = os.Stderr.Write(problems.Bytes()) // errors cost time even in a successful run, so show them
	if err := json.Unmarshal(out.Bytes(), &r); err != nil {
		return r, fmt.Errorf("its report: %w", err)
	}
	return r, nil
}

// Rounds runs the contenders in turn, several times, so that other load on the machine affects them all. Each round
// starts with a different contender. A contender that fails is dropped, and its error is returned.
func (h *Hall) Rounds(
	ctx context.Context, all []Contender, rounds int, plan func(Contender) Plan, progress io.Writer,
) ([]Figures, []error) {
	runs, out := make([][]Run, len(all)), make([]error, len(all))
	for i, c := range all {
		out[i] = h.Build(ctx, c)
	}
	for round := range rounds {
		for k := range all {
			i := (k + round) % len(all)
			if out[i] != nil || ctx.Err() != nil {
				continue
			}
			r, err := h.Run(ctx, all[i], plan(all[i]))
			if err != nil {
				out[i] = err
				continue
			}
			runs[i] = append(runs[i], r)
			fmt.Fprintf(progress, "round %d of %d: %-5s %-32s %7.1f µs CPU a message\n",
				round+1, rounds, all[i].Transport, all[i].Name, r.CPU*1e6/float64(r.Plan.Messages))
		}
	}
	var figures []Figures
	var errs []error
	for i, c := range all {
		if out[i] != nil {
			errs = append(errs, out[i])
		} else if len(runs[i]) > 0 {
			figures = append(figures, Sum(c, runs[i]))
		}
	}
	if ctx.Err() != nil {
		errs = append(errs, ctx.Err())
	}
	return figures, errs
}

// together lets several processes share the messages. It polls the server for the backlog; these polls are not counted.
func (h *Hall) together(ctx context.Context, c Contender, t task.Task, processes int) (task.Report, error) {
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
			one, err := start(ctx, h.program(c), t, r)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				errs = append(errs, err)
				cancel() // the others would wait for what it has received
				return
			}
			sum = add(sum, one)
		})
	}
	if err := h.emptied(ctx); err != nil {
		errs = append(errs, err)
		cancel()
	}
	for _, e := range ends {
		_ = e.Close()
	}
	running.Wait()
	return sum, errors.Join(errs...)
}

func (h *Hall) emptied(ctx context.Context) error {
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		a, err := h.Ask(server.Order{Tally: true, Left: true})
		if err != nil || a.Tally.Left == 0 {
			return err
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// add: of times that pass side by side the longest counts.
func add(a, b task.Report) task.Report {
	return task.Report{
		CPU: a.CPU + b.CPU, Mallocs: a.Mallocs + b.Mallocs, Bytes: a.Bytes + b.Bytes,
		Peak: a.Peak + b.Peak, Handled: a.Handled + b.Handled,
		Wall: max(a.Wall, b.Wall), StartUp: max(a.StartUp, b.StartUp),
	}
}
