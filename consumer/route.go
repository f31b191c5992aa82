package consumer

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"reflect"
	"sync/atomic"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/setting"
	"github.com/claimonce/claimonce/queue"
)

// A Route is one of several operations on one source. docs/routes.md is the guide.
//
// A route is an ordinary operation with its own records. So it can move to another queue without running anything
// twice, and other routes go on while its handler returns [dedupe.Unavailable].
type Route struct {
	// These three are required, and mean what they do in [Config].
	Operation string
	Handler   Handler
	Recovery  dedupe.Recovery

	// Types are the values of [Config].RoutingKey that ask for this operation. Default: Operation.
	// The type "" stands for messages that have none.
	//
	// The types of a route share their keys. So list a renamed type beside its old name, or its duplicates would run
	// again. Give another kind of work its own route, or it could pass for a duplicate.
	Types []string
	// Workers limits how many of the consumer's handlers this route may take, in each process. Set it for work that is
	// slow, can hang until its timeout, or needs much memory. Default: all.
	// On SQS, other routes pass this one's backlog only if the queue allows enough receives: set 100.
	Workers int

	// Each of the others replaces the consumer's setting of that name. A zero value keeps the consumer's.
	Key          Key
	Tenant       Tenant
	Timeout      time.Duration
	CreatedAt    CreatedAt
	Compare      func(ctx context.Context, m *queue.Message) (any, error)
	AttemptBound int                // of Config.Ledger
	Fingerprint  fingerprint.Config // of Config.Ledger, as a whole

	// Transactional is Ledger.Transactional. It speaks of one handler, so with routes it can be set only here.
	Transactional bool
}

// of returns the settings of a consumer that has only this route's operation.
func (r Route) of(c Config) Config {
	c.Routes = nil
	c.Operation, c.Handler, c.Recovery = r.Operation, r.Handler, r.Recovery
	replace(&c.Key, r.Key)
	replace(&c.Tenant, r.Tenant)
	replace(&c.Timeout, r.Timeout)
	replace(&c.CreatedAt, r.CreatedAt)
	replace(&c.Compare, r.Compare)
	replace(&c.Ledger.AttemptBound, r.AttemptBound)
	replace(&c.Ledger.Fingerprint, r.Fingerprint)
	c.Ledger.Transactional = r.Transactional
	return c
}

func replace[T any](setting *T, with T) {
	if !isZero(with) {
		*setting = with
	}
}

func isZero[T any](v T) bool { return reflect.ValueOf(&v).Elem().IsZero() }

// A route is one operation of a consumer, with all that its messages need. A consumer without Routes has one.
// Only its atomic fields change after New.
type route struct {
	cfg    Config // with its defaults, and without Routes
	log    *slog.Logger
	ledger *engine.Ledger
	tuning engine.Tuning
	limit  int // of its handlers; 0 means none

	proven atomic.Bool // Its handler has succeeded in this process.

	runner     *reconcile.Runner // lists and counts the operation's records, under every recovery
	reconciler *reconcile.Runner // the same runner, or nil if the recovery has no finders
}

// newRoute returns a route even if a setting is wrong, so that the caller can look for more problems.
func newRoute(cfg Config) (*route, error) {
	cfg = cfg.withDefaults()
	r := &route{cfg: cfg, log: cfg.Logger.With("operation", cfg.Operation)}
	problems := cfg.operationProblems()
	if err := r.buildLedger(); err != nil {
		return r, errors.Join(append(problems, err)...)
	}
	if cfg.Handler.call {
		r.ledger = r.ledger.ForCall(cfg.Operation)
	}
	// operationProblems has reported a wrong recovery, and finders without a source.
	r.ledger, _ = r.ledger.With(engine.PlanOf(cfg.Recovery))
	if r.ledger != nil && r.ledger.Config().Plan.Finders != nil && cfg.Ledger.Source != "" {
		var err error
		r.reconciler, err = r.newRunner()
		problems = append(problems, err)
	}
	return r, errors.Join(problems...)
}

// buildLedger makes a ledger that has no recovery yet.
func (r *route) buildLedger() error {
	ledger, err := dedupe.NewLedger(r.cfg.Store, r.cfg.Ledger)
	if err != nil {
		return err
	}
	l := engine.LedgerOf(ledger)
	r.cfg.Ledger.Lease, r.tuning = l.Rules().Lease, l.Tuning() // with their defaults
	// A stop must not wait for the ledger or the reconciler longer than for the handlers.
	r.tuning.OutcomeTimeout = r.tuning.StopTimeout
	r.tuning.AskDrain = min(r.tuning.AskDrain, r.cfg.Drain)
	r.ledger = l.Tuned(r.tuning)
	return nil
}

func (r *route) newRunner() (*reconcile.Runner, error) {
	return reconcile.New(engine.As[dedupe.Ledger](r.ledger), r.cfg.Operation, r.cfg.Recovery, r.cfg.Reconciling)
}

// buildRoutes fills in routes and unrouted. Its error names every wrong setting of an operation.
func (c *Consumer) buildRoutes(cfg Config) error {
	c.unrouted = &route{cfg: cfg.withDefaults(), log: c.log}
	c.unrouted.cfg.Operation = ""
	sharedErr := c.unrouted.buildLedger()
	if len(cfg.Routes) == 0 {
		only, err := newRoute(cfg)
		c.routes = []*route{only}
		return err
	}
	problems := append(cfg.routeProblems(), sharedErr)
	for _, r := range cfg.Routes {
		own := r.of(cfg)
		built, err := newRoute(own)
		if sharedErr != nil { // Each route would repeat it.
			err = errors.Join(built.cfg.operationProblems()...)
		}
		problems.If(err != nil, "the route %q: %w", r.Operation, err)
		built.limit = r.Workers
		c.routes = append(c.routes, built)
	}
	return errors.Join(problems...)
}

// routeProblems finds the settings that contradict Routes.
func (c Config) routeProblems() (p setting.Problems) {
	p.If(c.Operation != "" || !isZero(c.Handler) || !isZero(c.Recovery),
		"with Routes, each route has its own Operation, Handler and Recovery; move the consumer's into a route")
	p.If(c.Ledger.Transactional, "Ledger.Transactional speaks of one handler; set it in that handler's route")
	named := map[string]bool{}
	for _, r := range c.Routes {
		p.If(named[r.Operation] && r.Operation != "",
			"two routes have the operation %q; make them one, with both Types, or name them differently", r.Operation)
		named[r.Operation] = true
		p.If(r.Workers < 0, "the route %q: Workers is %d; it must be positive (0 means all)", r.Operation, r.Workers)
		p.If(!isZero(r.Fingerprint) && r.Fingerprint.Secret == nil && c.Ledger.Fingerprint.Secret != nil,
			"the route %q: its Fingerprint replaces the consumer's, so it needs the Secret too", r.Operation)
		all := cmp.Or(c.Workers, defaultWorkers)
		p.If(r.Workers > all && all > 0,
			"the route %q: Workers is %d, but the consumer has only %d; raise Config.Workers",
			r.Operation, r.Workers, all)
	}
	return p
}
