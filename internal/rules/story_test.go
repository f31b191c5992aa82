package rules_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/internal/unaudited"
	"github.com/claimonce/claimonce/store"
)

// TestStories runs the scripts ("stories") in testdata/stories. Each starts with a paragraph that explains what would
// break without the rule under test. Blocks of commands follow, each with its expected output below a line of dashes.
// See harness.command for the commands. Run with -rewrite to update the expected output.
func TestStories(t *testing.T) {
	t.Parallel()
	paths, err := filepath.Glob(filepath.Join("testdata", "stories", "*.txt"))
	if err != nil || len(paths) == 0 {
		t.Fatalf("no stories: %v", err)
	}
	for _, path := range paths {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".txt"), func(t *testing.T) {
			text, err := os.ReadFile(path)
			if err != nil {
				t.Fatal(err)
			}
			prose, blocks := readStory(t, string(text))
			if len(strings.Fields(prose)) < 20 {
				t.Error("a story must begin with a paragraph that explains what would break without the rule")
			}
			var got string
			synctest.Test(t, func(t *testing.T) {
				got = prose + runScript(t, blocks)
			})
			golden(t, path, got)
		})
	}
}

// A block is a sequence of script commands and comments that share one section of expected output.
type block struct {
	commands []string
}

const dashes = "----"

func readStory(t *testing.T, text string) (prose string, blocks []block) {
	t.Helper()
	paragraphs := strings.Split(strings.TrimSpace(text), "\n\n")
	for i, p := range paragraphs {
		commands, _, ok := strings.Cut(p+"\n", "\n"+dashes+"\n")
		switch {
		case ok:
			blocks = append(blocks, block{strings.Split(commands, "\n")})
		case blocks == nil:
			prose += p + "\n\n"
		default:
			t.Fatalf("paragraph %d has no line of dashes below its commands", i+1)
		}
	}
	return prose, blocks
}

// runScript runs the blocks and returns them in script form, with their actual output.
func runScript(t *testing.T, blocks []block) string {
	t.Helper()
	w := newHarness(t)
	defer w.end()
	var b strings.Builder
	for i, bl := range blocks {
		if i > 0 {
			b.WriteString("\n")
		}
		for _, line := range bl.commands {
			b.WriteString(line + "\n")
			if !strings.HasPrefix(line, "#") {
				w.command(strings.Fields(line))
				synctest.Wait()
				w.printRecord()
			}
		}
		b.WriteString(dashes + "\n" + w.printed())
	}
	return b.String()
}

// A harness is the environment in which a story script runs: a store, a fake provider, and the workers and reconcilers,
// each with its own connection to the store.
type harness struct {
	t        *testing.T
	mapStore *dedupetest.MapStore
	cfg      dedupe.Config         // configuration for new workers
	policy   engine.RecoveryPolicy // recovery policy for new workers
	job      bool                  // whether new workers run a Job handler
	start    time.Time
	provider provider

	mu      sync.Mutex // guards the fields below, because workers print from their own goroutines
	out     strings.Builder
	workers map[string]*worker
	names   map[string]string // display names of tokens and downstream keys
	shown   string            // revision of the record that was printed last
}

func newHarness(t *testing.T) *harness {
	return &harness{
		t: t, mapStore: newMapStore(), start: time.Now(), workers: map[string]*worker{}, names: map[string]string{},
		provider: provider{seen: map[string]bool{}, void: map[string]bool{}},
	}
}

// say appends a line to the script's output.
func (h *harness) say(format string, args ...any) {
	h.mu.Lock()
	defer h.mu.Unlock()
	fmt.Fprintf(&h.out, format+"\n", args...)
}

func (h *harness) printed() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	s := h.out.String()
	h.out.Reset()
	return s
}

// end crashes all workers and waits for their goroutines to exit.
func (h *harness) end() {
	for _, name := range slices.Sorted(maps.Keys(h.workers)) {
		h.workers[name].crash()
	}
	time.Sleep(time.Hour) // Advance the fake clock so that pending timers fire.
}

func (h *harness) worker(name string) *worker {
	if p, ok := h.workers[name]; ok {
		return p
	}
	if h.policy.Mode == 0 {
		h.t.Fatal("the script must run `config mode=…` before it uses a worker")
	}
	p := newWorker(h, name)
	h.workers[name] = p
	return p
}

// command runs one line of a story script. Commands that it does not handle itself are passed to the named worker.
func (h *harness) command(words []string) {
	verb, args := words[0], words[1:]
	switch verb {
	case "config": // sets mode=, max_attempts=, window=, key_ttl= and handler= for new workers, or provider=
		h.configure(args)
	case "advance": // advances the clock
		time.Sleep(h.duration(args[0]))
	case "advance_unseen": // like advance, but hides the record, for when it depends on goroutine scheduling
		time.Sleep(h.duration(args[0]))
		synctest.Wait()
		h.shown = h.mapStore.Get(key).Revision
	case "delete": // simulates the store deleting an expired record
		h.mapStore.Put(store.Record{Key: key})
	case "provider": // "provider forgets" makes the provider forget every key it has seen
		h.provider.seen = map[string]bool{}
	case "operator":
		h.operator(args[0])
	case "fence":
		h.say("fence: the start + %d ms", h.mapStore.Get(key).Lease.Fence-h.start.UnixMilli())
	default:
		h.worker(args[0]).command(verb, args[1:])
	}
}

func (h *harness) configure(args []string) {
	for _, a := range args {
		name, value, _ := strings.Cut(a, "=")
		switch name {
		case "mode":
			mode, ok := store.ParseRecoveryMode(value)
			if !ok {
				h.t.Fatalf("unknown mode %q", value)
			}
			h.policy.Mode = mode
		case "handler":
			h.job = value == "job"
		case "max_attempts":
			n, err := strconv.Atoi(value)
			if err != nil {
				h.t.Fatal(err)
			}
			h.cfg.MaxAttempts = n
		case "window":
			h.cfg.Window = h.duration(value)
		case "key_ttl":
			h.policy.KeyTTL = h.duration(value)
		case "provider":
			h.provider.recognizes = value == "recognizes"
		default:
			h.t.Fatalf("unknown config option %q", name)
		}
	}
}

func (h *harness) duration(s string) time.Duration {
	d, err := time.ParseDuration(s)
	if err != nil {
		h.t.Fatal(err)
	}
	return d
}

// operator applies an operator's decision through package triage.
func (h *harness) operator(what string) {
	client := newClient(h.t, h.mapStore, byMode["no_rerun"], dedupe.Config{Window: window})
	ctx := context.Background()
	var err error
	if state, ok := store.ParseState(what); ok {
		_, err = dedupetest.Resolve(ctx, client, loadRecord(ctx, client, key), "ann", "looked at the provider",
			state, nil)
	} else {
		action := map[string]rules.OverrideAction{"allow-retry": rules.ActionAllowRetry}[what]
		_, err = unaudited.Override(ctx, client, loadRecord(ctx, client, key), rules.OperatorOverride{
			Action: action, Operator: "ann", Reason: "looked",
		})
	}
	h.say("operator: %s", result(err, "done"))
}

// result formats err for the script's output, or returns fine if err is nil. It shows only the cause of an
// engine.Error, because the key and hash are the same in every script.
func result(err error, fine string) string {
	if err == nil {
		return fine
	}
	if e, ok := errors.AsType[*engine.Error](err); ok {
		return e.Err.Error()
	}
	return err.Error()
}

// printRecord prints the record if it was written since it was last printed.
func (h *harness) printRecord() {
	rec := h.mapStore.Get(key)
	if rec.Revision == h.shown {
		return
	}
	h.shown = rec.Revision
	h.say("record: %s", h.describe(rec))
}

func (h *harness) describe(r store.Record) string {
	if r.State == store.StateAbsent {
		return "absent"
	}
	owner := h.name(r.Lease.Owner, "nobody")
	parts := []string{r.State.String() + " " + owner, fmt.Sprintf("attempt %d", r.Retry.Attempt)}
	add := func(on bool, format string, args ...any) {
		if on {
			parts = append(parts, fmt.Sprintf(format, args...))
		}
	}
	add(len(r.Steps) > 0, "steps %s", formatSteps(r))
	add(r.Downstream.VoidGeneration > 0, "generation %d", r.Downstream.VoidGeneration)
	add(r.Retry.Restarts > 0, "restarts %d", r.Retry.Restarts)
	add(r.MayHaveUnrecordedEffect(), "%s", doubtOf(r))
	add(r.Attention.Reasons != 0, "attention: %s", attentionReasons(r.Attention.Reasons))
	add(r.State == store.StateInProgress, "lease to %s", h.at(r.Lease.LockedUntil))
	add(r.Reconcile.Owner != "", "reconciler %s to %s", h.name(r.Reconcile.Owner, "?"), h.at(r.Reconcile.Until))
	add(!r.Attention.At.IsZero() && r.State != store.StateInProgress, "listed at %s", h.at(r.Attention.At))
	add(!r.ExpiresAt.IsZero(), "expires at %s", h.at(r.ExpiresAt))
	add(r.State == store.StateCompleted, "result %s", resultOf(r))
	add(r.Reason != "", "reason %q", r.Reason)
	add(r.ReasonCode != "", "code %s", r.ReasonCode)
	add(r.EndedBy != "", "ended by %s", r.EndedBy)
	return strings.Join(parts, ", ")
}

func resultOf(r store.Record) string {
	switch {
	case r.Result == nil:
		return "unknown"
	case r.Result.Omitted != "":
		return fmt.Sprintf("%d, body omitted: %s", r.Result.Status, r.Result.Omitted)
	}
	return strconv.Itoa(r.Result.Status)
}

// at formats t relative to the start of the script.
func (h *harness) at(t time.Time) string { return short(t.Sub(h.start)) }

func (h *harness) name(token, otherwise string) string {
	h.mu.Lock()
	defer h.mu.Unlock()
	if n, ok := h.names[token]; ok {
		return n
	}
	return otherwise
}

// setName assigns a display name to token, unless it already has one.
func (h *harness) setName(token, name string) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if _, ok := h.names[token]; !ok && token != "" {
		h.names[token] = name
	}
}

// A provider is a fake payment provider. If recognizes is set, it deduplicates payments by key.
type provider struct {
	recognizes bool
	seen, void map[string]bool
	paid       int
}

func (p *provider) pay(key string) string {
	switch {
	case p.void[key]:
		return "rejected by the provider: the key is void"
	case p.recognizes && p.seen[key]:
		return fmt.Sprintf("recognized by the provider, paid %d in all", p.paid)
	}
	p.seen[key] = true
	p.paid++
	return fmt.Sprintf("paid, %d in all", p.paid)
}
