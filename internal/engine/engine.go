package engine

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/internal/httpretryguard"
	"github.com/claimonce/claimonce/internal/payloadhash"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/store"
)

// An Engine claims idempotency keys and records their outcomes. The [rules.Rules] decide each change of a key's record,
// and the engine writes it to a [store.Store]. It is safe for concurrent use.
//
// Invariants:
//   - Every write of an engine is a decision of the rules, and goes through [Engine.casLoop].
//   - An engine remembers no record. So any number of engines, in any number of processes, can share a store.
//   - cfg never changes. WithRecovery and ForRoute return copies, which share the pointers at the end.
type Engine struct {
	store     store.Store
	clockSkew func() (time.Duration, bool) // the store's ClockSkew, or nil
	cfg       Config
	digester  *payloadhash.Digester

	relays              *sync.Map     // the operations of each running relay, which sends leftover outbox messages
	window              *atomic.Int64 // replaces cfg.Window
	unlimitedJobs       *atomic.Bool  // replaces cfg.UnlimitedJobAttempts
	operationsWithSteps *sync.Map     // the names of the operations whose handlers have called a step
	clocksDiffer        *atomic.Bool  // the warning about the clocks has been logged
}

// Config holds an engine's settings, with the defaults filled in. dedupe.Config explains and checks them.
type Config struct {
	rules.Rules
	Timeouts

	Recovery       RecoveryPolicy // zero in an engine that cannot claim: see [Engine.WithRecovery]
	ReconcileGroup string         // stored with each claim, so that other services' reconcilers skip the record
	CallOperation  string         // the operation whose handler is a Call, or "": see [Route]
	Transactional  bool
	Fingerprint    fingerprint.Config
	MaxResultBytes int
	ReplayHeaders  []string
	Results        ResultStorage
	Sender         store.Sender
	Logger         *slog.Logger
	RedactErrors   bool
	LogRawKeys     bool
	Trace          func(context.Context) string
	Observe        func(context.Context, Transition)
}

// New builds an engine.
func New(records store.Store, cfg Config) (*Engine, error) {
	digest, err := payloadhash.New(cfg.Fingerprint)
	if err != nil {
		return nil, err
	}
	eng := &Engine{
		store: records, cfg: cfg, digester: digest,
		relays: new(sync.Map), window: new(atomic.Int64), operationsWithSteps: new(sync.Map),
		unlimitedJobs: new(atomic.Bool), clocksDiffer: new(atomic.Bool),
	}
	eng.window.Store(int64(cfg.Window))
	if records != nil { // dedupe.NewClient reports a nil store together with the wrong settings.
		eng.clockSkew = records.Describe().ClockSkew
	}
	return eng, nil
}

// Config returns the engine's settings. Do not change the slices in it.
func (eng *Engine) Config() Config {
	cfg := eng.cfg
	cfg.Rules = eng.Rules()
	return cfg
}

// Rules returns the engine's rules.
func (eng *Engine) Rules() rules.Rules {
	r := eng.cfg.Rules
	r.Window = time.Duration(eng.window.Load())
	r.UnlimitedJobAttempts = eng.unlimitedJobs.Load()
	return r
}

// SetDedupeWindow sets how long finished records are kept. It is for a consumer that derives this window from the
// broker's retention. It ignores a window that a lease could outlast. A record keeps the longest window that it has
// had.
func (eng *Engine) SetDedupeWindow(window time.Duration) {
	if window > eng.cfg.Lease+2*eng.cfg.MaxClockSkew {
		eng.window.Store(int64(window))
	}
}

// SetUnlimitedJobAttempts sets [rules.Rules].UnlimitedJobAttempts. It is for a consumer, which learns only from its
// startup check whether its queue has a dead-letter queue.
func (eng *Engine) SetUnlimitedJobAttempts(unlimited bool) { eng.unlimitedJobs.Store(unlimited) }

// Timeouts returns the waits and timeouts that were derived from the lease.
func (eng *Engine) Timeouts() Timeouts { return eng.cfg.Timeouts }

// A Route is what a consumer's engine must know of one operation.
type Route struct {
	Recovery     RecoveryPolicy
	DrainTimeout time.Duration // A stop must not wait for a lookup longer than for the handlers.
	// CallOperation names the operation if its handler is a consumer.Call: one request to a provider, and nothing after
	// it. If a lookup finds that request, nothing is left to run, so the reconciler can complete the record at once.
	// That a Call has claimed the record is not enough, because a deploy may since have added work to the handler.
	CallOperation string
}

// ForRoute is [Engine.WithRecovery] for a consumer.
func (eng *Engine) ForRoute(r Route) (*Engine, error) {
	with, err := eng.WithRecovery(r.Recovery)
	if err != nil {
		return nil, err
	}
	with.cfg.CallOperation = r.CallOperation
	with.cfg.OutcomeTimeout = with.cfg.StopTimeout
	with.cfg.LookupDrainTimeout = min(with.cfg.LookupDrainTimeout, r.DrainTimeout)
	return with, nil
}

// Store returns the store, for its capabilities and its transactions.
func (eng *Engine) Store() store.Store { return eng.store }

// Load reads a record with strong consistency. If it is missing or has expired, only the Key is set.
func (eng *Engine) Load(ctx context.Context, key store.Key) (store.Record, error) {
	// Inside a payment, ctx blocks repeated HTTP requests. That must not apply to the store's own requests.
	rec, err := eng.store.Load(httpretryguard.WithoutGuard(ctx), key)
	if err != nil {
		return store.Record{Key: key}, &Error{Op: "load", Key: key, Err: err}
	}
	if eng.cfg.IsExpired(rec, eng.Now()) {
		rec = store.Record{}
	}
	rec.Key = key
	return rec, nil
}

// List returns one page of records. The error wraps [store.ErrMisconfigured] if the store cannot list its records.
func (eng *Engine) List(ctx context.Context, q store.Query) (store.Page, error) {
	list := eng.store.Describe().List
	if list == nil {
		return store.Page{}, fmt.Errorf("dedupe: list: %w: the store %T cannot list its records",
			store.ErrMisconfigured,
			eng.store)
	}
	if q.Attention && !q.Unknown {
		// This query asks for the records that need an operator. A record whose provider is down enters that index at
		// once, but with a due time hours ahead, so skip it until then. The margin allows for a writer's fast clock.
		q.DueBy = eng.LaterNow().Add(eng.Rules().MaxClockSkew)
	}
	found, err := list(httpretryguard.WithoutGuard(ctx), q)
	if err != nil {
		return store.Page{}, fmt.Errorf("dedupe: list: %w", err)
	}
	if q.Full { // Whole records include those in which reconcilers store their scan position. These are no payments.
		found.Records = slices.DeleteFunc(found.Records, IsReconcilerCheckpoint)
	}
	return found, nil
}

// DefaultMaxAttempts is the default of dedupe.Config.MaxAttempts. With the consumer's default backoff, these
// attempts outlast a provider outage of about five hours.
const DefaultMaxAttempts = 50

// DefaultMaxLookups is the default of reconcile.Config.MaxLookups.
const DefaultMaxLookups = 30

// Timeouts holds the waits and timeouts of an engine, and of the parts that are built on it. They derive from the
// lease, so that users have one setting for all.
type Timeouts struct {
	RenewInterval     time.Duration // between two renewals of a lease; two of them may fail
	LeaseSafetyMargin time.Duration // how long before its lease ends an owner stops trusting it
	OutcomeTimeout    time.Duration // how long a run tries to record its outcome after its context has ended
	StopTimeout       time.Duration // a consumer's OutcomeTimeout, which must fit into a clean stop
	MiddlewareTimeout time.Duration // limits the HTTP middleware's claim, its read of a response, and its sending

	UnknownBackoff, MaxUnknownBackoff time.Duration // the delays of a message whose outcome is unknown
	RelayInterval                     time.Duration // between two searches for unsent outbox messages

	AttentionPollInterval time.Duration // between two reads of the attention index
	// These are the delays between two lookups of a record, or two tries to send its messages.
	LookupBackoff, MaxLookupBackoff time.Duration
	LookupDrainTimeout              time.Duration // how long running lookups may go on after a stop
	LookupWorkers                   int           // how many records a reconciler works on at a time
	// The number of a scan's segments. If 0, the reconciler derives it from its ScanInterval.
	ScanSegments int
}

// WithDefaults fills in the zero values. Only tests set any beforehand.
//
// The values below are those for a lease of one minute. A demo or a test sets a shorter lease to see a recovery soon:
//   - A wait shrinks in proportion to the lease.
//   - A timeout is only capped at the lease, because the store gets no faster.
//
// Neither grows with a longer lease: long handlers are no reason to stop or to recover slowly.
// Only RenewInterval and LeaseSafetyMargin are always fractions of the lease.
func (v Timeouts) WithDefaults(lease time.Duration) Timeouts {
	const usualLeaseInSeconds = 60
	short := min(lease, usualLeaseInSeconds*time.Second)
	wait := func(usual time.Duration) time.Duration { // Counting in seconds keeps the product from overflowing.
		return time.Duration(usual.Seconds()) * short / usualLeaseInSeconds
	}

	v.RenewInterval = cmp.Or(v.RenewInterval, lease/3)
	v.LeaseSafetyMargin = cmp.Or(v.LeaseSafetyMargin, lease/12)
	v.OutcomeTimeout = cmp.Or(v.OutcomeTimeout, min(lease, 25*time.Second))
	v.StopTimeout = cmp.Or(v.StopTimeout, min(lease, 5*time.Second))
	v.MiddlewareTimeout = cmp.Or(v.MiddlewareTimeout, min(lease, 10*time.Second))
	v.UnknownBackoff = cmp.Or(v.UnknownBackoff, wait(30*time.Second))
	// This scales with the square of the lease, so that a demo's message returns soon after an operator's decision.
	v.MaxUnknownBackoff = cmp.Or(v.MaxUnknownBackoff, wait(wait(time.Hour)))
	v.RelayInterval = cmp.Or(v.RelayInterval, wait(10*time.Second))
	v.AttentionPollInterval = cmp.Or(v.AttentionPollInterval, wait(time.Minute))
	v.LookupBackoff = cmp.Or(v.LookupBackoff, wait(30*time.Second))
	v.MaxLookupBackoff = cmp.Or(v.MaxLookupBackoff, wait(time.Hour))
	v.LookupDrainTimeout = cmp.Or(v.LookupDrainTimeout, 20*time.Second) // A provider gets no faster either.
	v.LookupWorkers = cmp.Or(v.LookupWorkers, 4)
	return v
}
