package modelcheck_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/outcome"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/testkit/basetest"
	"github.com/claimonce/claimonce/internal/testkit/dedupetest"
	"github.com/claimonce/claimonce/store"
	"github.com/claimonce/claimonce/tests/modelcheck"
)

// maxLatency is how long a reconciler waits before a lookup. It exceeds every timeout in these tests.
const maxLatency = time.Minute

var key = store.Key{Tenant: "t", Operation: "refund", ID: "k"}

// TestOperationTakesEffectOnceUnderEveryFault runs one operation on the real client rather than a model, and injects
// every combination of faults into its calls, up to a limit. In every case, the operation must take effect exactly once
// and its record must end up completed.
func TestOperationTakesEffectOnceUnderEveryFault(t *testing.T) {
	basetest.SkipIfShort(t)
	t.Parallel()
	for _, r := range []struct {
		name string
		mode store.RecoveryMode
		psp  modelcheck.ProviderKind
	}{
		{"rerun, recognizes", store.Rerun, modelcheck.HonorsKeys},
		{"rerun_unless_started, plain, looks up", store.RerunUnlessStarted, modelcheck.IgnoresKeys},
		{"rerun_unless_started, voids", store.RerunUnlessStarted, modelcheck.VoidsKeys},
		{"reconcile, plain, looks up", store.NoRerun, modelcheck.IgnoresKeys},
		{"reconcile, voids", store.NoRerun, modelcheck.VoidsKeys},
	} {
		for _, s := range []script{oneStep, twoSteps, declinedTransfer} {
			maxFaults := engineFaults
			if s != oneStep { // A payout makes more calls, so each additional fault adds many more runs.
				maxFaults--
			}
			runs := everyScript(maxFaults, func(c *chooser) bool {
				l := simulate(t, r.mode, r.psp, s, c)
				if rec := l.store.rec; !maps.Equal(l.effects, s.effects()) || rec.State != store.StateCompleted {
					t.Errorf("%s, %s, choices %v: got effects %v and record state %v\n%s",
						r.name, s, c.script, l.effects, rec.State, l.log.String())
				}
				return !t.Failed()
			})
			basetest.AddSummaryTable(t,
				fmt.Sprintf("%11d  runs of %s with the real client, %s: each took effect once\n", runs, s, r.name))
		}
	}
}

// TestRerunCanRepeatEffectIfProviderIgnoresKeys shows that the search finds a second effect where docs/guarantees.md
// allows one.
func TestRerunCanRepeatEffectIfProviderIgnoresKeys(t *testing.T) {
	t.Parallel()
	twice := ""
	everyScript(1, func(c *chooser) bool {
		if l := simulate(t, store.Rerun, modelcheck.IgnoresKeys, oneStep, c); l.effects[key.Operation] > 1 {
			twice = l.log.String()
		}
		return twice == ""
	})
	if twice == "" {
		t.Error("found no duplicate effect, want one in mode Rerun with a provider that ignores keys")
	}
	t.Log("\n" + twice)
}

func simulate(t *testing.T, mode store.RecoveryMode, psp modelcheck.ProviderKind, s script, c *chooser) *simulation {
	t.Helper()
	l := &simulation{
		mode: mode, providerKind: psp, script: s, choice: c, store: &singleRecordStore{},
		known: map[string]bool{}, void: map[string]bool{}, effects: map[string]int{},
	}
	synctest.Test(t, func(*testing.T) {
		l.began = time.Now()
		l.rules = dedupetest.EngineOf(l.newClient(&process{sim: l})).Rules()
		l.deliverUntilDone()
	})
	return l
}

func (l *simulation) newClient(p *process) *dedupe.Client {
	client, err := dedupe.NewClient(p, dedupe.Config{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		panic(err)
	}
	with, err := dedupetest.EngineOf(client).WithRecovery(engine.RecoveryPolicy{Mode: l.mode})
	if err != nil {
		panic(err)
	}
	return engine.WrapOpaque[dedupe.Client](with)
}

// deliverUntilDone acts as the queue, redelivering the message until the operation completes.
func (l *simulation) deliverUntilDone() {
	for range 12 {
		l.deliver()
		if l.store.rec.State == store.StateCompleted {
			return
		}
		time.Sleep(l.rules.Lease + maxLatency)
		l.reconcile()
		l.confirmDecline()
	}
}

// deliver gives the message to a new process.
func (l *simulation) deliver() {
	if l.depth == 2 { // Two workers are already paused, and nesting deeper would only repeat the same cases.
		return
	}
	l.depth++
	defer func() { l.depth-- }()
	l.workers++
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	p := &process{sim: l, name: "worker " + strconv.Itoa(l.workers), end: cancel}
	client := l.newClient(p)
	req, err := dedupetest.EngineOf(client).NewClaimRequest(key, []byte(`{"amount":1}`))
	if err != nil {
		panic(err)
	}
	req.IsCall = l.script == oneStep
	a, err := dedupetest.EngineOf(client).Claim(ctx, req)
	if err != nil || a.Outcome != outcome.Claimed {
		return
	}
	dedupetest.RunHandler(ctx, a.Operation, func(ctx context.Context, op *dedupe.Operation) (store.Result, error) {
		return store.Result{Status: 200}, l.handle(ctx, p, op)
	})
}

// A script determines which steps the handler runs and how the bank responds.
type script string

const (
	oneStep          script = "a Call"
	twoSteps         script = "a payout"
	declinedTransfer script = "a declined payout"
)

// effects returns how many times each step must take effect.
func (s script) effects() map[string]int {
	return map[script]map[string]int{
		oneStep:          {key.Operation: 1},
		twoSteps:         {"reserve": 1, "transfer": 1},
		declinedTransfer: {"reserve": 1, "release": 1},
	}[s]
}

func (l *simulation) handle(ctx context.Context, p *process, op *dedupe.Operation) error {
	step := func(name string) error {
		_, err := dedupe.Step(ctx, op, name, func(_ context.Context, key string) (string, error) {
			return "id", l.request(p, name, key)
		})
		return err
	}
	if l.script == oneStep {
		return step(key.Operation)
	}
	if err := step("reserve"); err != nil {
		return err
	}
	if err := step("transfer"); !errors.Is(err, dedupe.ErrDeclined) {
		return err
	}
	return step("release")
}

var errTimeout = errors.New("timeout")

func (l *simulation) request(p *process, step, key string) error {
	if !p.isConnected() {
		return errConnReset
	}
	// The last choice is a pause after the final lease check. Skip it if the provider ignores keys, because nothing is
	// guaranteed in that case.
	resolutions := 5
	if l.providerKind == modelcheck.IgnoresKeys {
		resolutions = 4
	}
	switch l.choice.pick(resolutions) {
	case 1:
		_ = l.pay(p, step, key)
		return errTimeout
	case 2:
		return errTimeout
	case 3:
		return dedupe.NotCommitted(errors.New("try again"))
	case 4:
		p.stall(lookupBefore)
	}
	return l.pay(p, step, key)
}

func (l *simulation) pay(p *process, step, key string) error {
	l.logEvent(p, "requests "+step)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.void[key]:
		return dedupe.NotCommitted(errors.New("the key is void"))
	case l.script == declinedTransfer && step == "transfer":
		return dedupe.Permanent(errors.New("the account is closed"))
	case l.providerKind != modelcheck.HonorsKeys || !l.known[key]:
		l.effects[step]++
	}
	l.known[key] = true
	return nil
}

// reconcile resolves an unknown record by checking whether the provider executed the interrupted step.
func (l *simulation) reconcile() {
	ctx := context.Background()
	eng := dedupetest.EngineOf(l.newClient(&process{sim: l, name: "reconciler", end: func() {}}))
	c, err := engine.BeginReconcile(ctx, eng, key,
		engine.ReconcileOptions{VoidsKeys: l.providerKind == modelcheck.VoidsKeys})
	if err != nil || eng.Now().Before(c.Record.NextLookupAt(maxLatency)) {
		return
	}
	stepRecord, _ := c.Record.InterruptedStep()
	if l.providerKind == modelcheck.VoidsKeys {
		for _, older := range c.Record.DownstreamKeys(stepRecord.Name)[1:] {
			l.void[older] = true
		}
	}
	resolution := rules.Resolve{
		To: store.StateRetryable, Reason: "looked", StepTookEffect: l.effects[stepRecord.Name] > 0,
	}
	if resolution.StepTookEffect && rules.IsSingleStepOperation(&c.Record) {
		resolution = rules.Resolve{To: store.StateCompleted, Result: &store.Result{Status: 200}}
	}
	_, _ = c.Resolve(ctx, resolution) // A conflict only means that the resolution came too late.
}

// confirmDecline acts as the operator who must resolve the record when the bank declines a step that is in doubt.
func (l *simulation) confirmDecline() {
	ctx := context.Background()
	rec, _ := l.store.Load(ctx, key)
	if stepRecord, _ := rec.InterruptedStep(); stepRecord.DeclineReason != "" {
		eng := dedupetest.EngineOf(l.newClient(&process{sim: l, name: "operator", end: func() {}}))
		_, _ = eng.ApplyEvent(ctx, rec, rules.Resolve{To: store.StateRetryable, Operator: "ann", Reason: "looked"})
	}
}

var errConnReset = errors.New("connection reset")

// A singleRecordStore is a minimal store that holds one record.
type singleRecordStore struct {
	mu  sync.Mutex
	rec store.Record
}

func (*singleRecordStore) Describe() store.Capabilities { return store.Capabilities{} }

func (r *singleRecordStore) Load(context.Context, store.Key) (store.Record, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.rec.Clone(), nil
}

func (r *singleRecordStore) CompareAndSwap(
	_ context.Context, _ store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !expect.MetBy(r.rec) {
		return r.rec.Clone(), store.ErrConflict
	}
	r.rec = next.Clone()
	return next.Clone(), nil
}

// A process is a worker that runs the real client. It wraps the store so that faults can be injected into its calls.
type process struct {
	sim  *simulation
	name string

	mu     sync.Mutex
	paused bool // while set, calls reach neither the store nor the provider; always set if dead
	dead   bool
	end    context.CancelFunc
}

// crash simulates a crash: it cancels the process's context and makes all its later calls fail. The client may keep
// retrying for a while before it gives up.
func (p *process) crash() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.paused, p.dead = true, true
	p.end()
}

func (p *process) pause(on bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.paused = on || p.dead
}

func (p *process) isConnected() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.paused
}

func (*process) Describe() store.Capabilities { return store.Capabilities{} }

func (p *process) Load(ctx context.Context, key store.Key) (store.Record, error) {
	if !p.isConnected() {
		return store.Record{}, errConnReset
	}
	return p.sim.store.Load(ctx, key)
}

// The faults that can be injected into a write. Zero means no fault.
const (
	responseLost = iota + 1
	neverSent
	stoppedBefore // the process pauses until its lease has expired on every clock
	stoppedAfter
	othersBefore // another worker receives the message and gets as far as it can
	othersAfter
	lookupBefore // the process pauses long enough for a reconciler to resolve the record
	lookupAfter
	diesBefore
	diesAfter
	faultKinds
)

func (p *process) CompareAndSwap(
	ctx context.Context, key store.Key, expect store.Precondition, next store.Record,
) (store.Record, error) {
	if !p.isConnected() {
		return store.Record{}, errConnReset
	}
	fault := 0
	if !p.sim.isRenewal(next) { // Skip renewals, because the test cannot control their order relative to other calls.
		fault = p.sim.choice.pick(faultKinds)
	}
	switch fault {
	case neverSent:
		p.sim.logEvent(p, "sends a write that never arrives")
		return store.Record{}, errConnReset
	case diesBefore:
		p.sim.logEvent(p, "dies before its write")
		p.crash()
		return store.Record{}, errConnReset
	case stoppedBefore, othersBefore, lookupBefore:
		p.stall(fault)
	}
	current, err := p.sim.store.CompareAndSwap(ctx, key, expect, next)
	how := "writes"
	if err != nil {
		how = "finds that the record changed, and does not write"
	}
	p.sim.logEvent(p, fmt.Sprintf("%s %v, attempt %d", how, next.State, next.Retry.Attempt))
	switch fault {
	case responseLost:
		p.sim.logEvent(p, "gets no response")
		return store.Record{}, errConnReset
	case diesAfter:
		p.sim.logEvent(p, "dies after its write")
		p.crash()
		return store.Record{}, errConnReset
	case stoppedAfter, othersAfter, lookupAfter:
		p.stall(fault - 1)
	}
	return current, err
}

// stall pauses the process while, depending on fault, time passes or other processes run.
func (p *process) stall(fault int) {
	p.pause(true)
	defer p.pause(false)
	p.sim.logEvent(p, "pauses")
	switch fault {
	case stoppedBefore:
		time.Sleep(p.sim.rules.Lease + 2*p.sim.rules.MaxClockSkew)
	case othersBefore:
		p.sim.deliver()
	case lookupBefore:
		time.Sleep(p.sim.rules.Lease + maxLatency)
		p.sim.reconcile()
		p.sim.deliver()
	}
	p.sim.logEvent(p, "resumes")
}

// isRenewal reports whether the write is only a lease renewal, that is, it neither starts a step nor records an
// outcome.
func (l *simulation) isRenewal(next store.Record) bool {
	now, _ := l.store.Load(context.Background(), next.Key)
	begins := slices.ContainsFunc(next.Steps, func(m store.Step) bool {
		return m.State == store.StepStarted && !slices.Contains(now.Steps, m)
	})
	return now.State == store.StateInProgress && next.State == now.State &&
		next.Lease.Owner == now.Lease.Owner && !begins
}

func (l *simulation) logEvent(p *process, what string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	fmt.Fprintf(&l.log, "%9s  %s %s\n", time.Since(l.began).Round(time.Second), p.name, what)
}

// A simulation holds the state of one simulated operation, from its first delivery to its completion.
type simulation struct {
	mode         store.RecoveryMode
	providerKind modelcheck.ProviderKind
	script       script
	choice       *chooser
	store        *singleRecordStore
	rules        rules.Rules
	began        time.Time

	mu      sync.Mutex
	log     strings.Builder
	workers int
	depth   int
	known   map[string]bool // keys that were executed
	void    map[string]bool // keys that were voided and will never be executed
	effects map[string]int  // number of effects per step
}

// A chooser decides which fault to inject at each call. It follows a script and chooses 0 (no fault) once the script
// runs out, so the scripts with up to n nonzero choices cover every combination of up to n faults.
type chooser struct {
	script []int
	asked  []int // how many options each choice had
}

func (c *chooser) pick(resolutions int) int {
	n := len(c.asked)
	c.asked = append(c.asked, resolutions)
	// The client's delays are random, so this position may belong to a different call, with fewer options, than in an
	// earlier run.
	if n < len(c.script) && c.script[n] < resolutions {
		return c.script[n]
	}
	return 0
}

// everyScript calls run for every script with up to maxFaults faults, stopping early if run returns false. It returns
// the number of runs.
func everyScript(maxFaults int, run func(*chooser) bool) (runs int) {
	goesOn := true
	var extend func(script []int, left int)
	extend = func(script []int, left int) {
		c := &chooser{script: script}
		goesOn = run(c)
		runs++
		if left == 0 {
			return
		}
		for at := len(script); at < len(c.asked); at++ { // Add faults only after the last one, to avoid duplicates.
			for resolution := 1; goesOn && resolution < c.asked[at]; resolution++ {
				next := make([]int, at+1)
				copy(next, script)
				next[at] = resolution
				extend(next, left-1)
			}
		}
	}
	extend(nil, maxFaults)
	return runs
}
