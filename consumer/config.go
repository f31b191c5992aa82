package consumer

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/internal/engine"
	"github.com/claimonce/claimonce/internal/rules"
	"github.com/claimonce/claimonce/internal/setting"
	"github.com/claimonce/claimonce/internal/worker"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// Config holds the settings of a [Consumer]. The first five are required, unless Routes replaces three of them.
// For the others, a zero value is the default.
type Config struct {
	// Operation names the work, such as "refund". Consumers with the same operation and store share their keys.
	Operation string
	// Source delivers the messages, for example sqs.Queue(url). A source serves one consumer.
	Source queue.Source
	// Store keeps the records, for example dynamo.Table(name).
	Store store.Store
	// Handler does the work. Make it with [Call], [Job], [JSON], [Decode] or [Raw].
	Handler Handler
	// Recovery says what happens if a worker dies during an effect, or if the handler returns a plain error.
	Recovery dedupe.Recovery

	// Routes replace Operation, Handler and Recovery if the source carries several operations.
	// A consumer without routes runs only the messages that name no operation, or its own.
	Routes []Route
	// RoutingKey says where a message's type is, which picks its route. Default: the attribute or header
	// "Operation-Name". For other people's events, use [KeyField] with one pointer, or [KeyFunc]. Types appear in logs.
	//
	// A message of an unknown type waits for a deploy until it is 30 minutes old, and is then dead-lettered.
	// A KeyFunc can ignore a type instead. On SQS, that deletes its messages for every worker of the queue.
	RoutingKey Key

	// Key says where a message's idempotency key is. Default: the attribute or header "Idempotency-Key".
	// If the producer cannot add one, use [KeyField] or [KeyFunc].
	Key Key
	// Tenant says where a message's tenant comes from. Default: all keys share one scope, and a message with the
	// attribute "Tenant" is dead-lettered. Use [TenantAttribute] or [TenantField] to give each its own keys.
	Tenant Tenant

	// Workers is how many handlers run at a time. Default 16. On SQS, the worker holds only the messages that it can
	// start soon, and those that follow them in a FIFO group. On Kafka, it holds 10 more than it has handlers.
	// While the provider or the store refuses messages, it holds up to 2,000 more, or 32 MiB.
	Workers int
	// Timeout ends the context of a handler that hangs. Default: one hour. [NoTimeout] lifts it.
	// A handler that then fails has used an attempt, and the Recovery decides as after any error.
	// The worker keeps the operation and its message until the handler returns, so a late success counts.
	// The log names a handler that has run for half its Timeout, or for ten minutes if that is sooner.
	Timeout time.Duration
	// Drain is how long handlers may go on after a stop. Default 15 s, so that a stop ends within 28 s even if calls
	// or handlers hang. Raise it if handlers need longer, and allow Drain + 15 s between SIGTERM and SIGKILL.
	Drain time.Duration

	// Logger gets each failed attempt with its error, other problems, and a summary of each busy minute.
	// It sees keys only as hashes, and no bodies. See also Ledger.HideErrors. Default: [slog.Default].
	// The ledger, reconciler, source, store and sender use it too, unless they have their own.
	Logger *slog.Logger
	// Observe is told how each delivery ended. It is called concurrently and must not block.
	Observe func(context.Context, Event)

	// Ledger holds the settings for records. Here Window defaults to 29 days, or more if a topic keeps its records
	// longer. Source defaults to the name of the queue or topic, and Fingerprint to the handler's format.
	Ledger dedupe.Config
	Advanced
}

// Advanced holds the settings that few applications change.
type Advanced struct {
	// CreatedAt says where the operation's creation time is. Default: the attribute or header "Operation-Created-At",
	// or else the broker's time.
	CreatedAt CreatedAt
	// Compare returns the data that tells a duplicate from another request under the same key. Default: the body.
	// Set it if the body changes on each sending, because it is encrypted or points to a payload in S3.
	// A []byte is compared as it is, and any other value as its JSON.
	//
	// It is called concurrently, before each claim, and its context ends after a lease. An error dead-letters the
	// message, even a duplicate. It is retried if the error is a [dedupe.RetryAfter], or if the context has ended.
	// After [dedupe.Unavailable] it waits as in an outage of the provider, unless other messages succeed meanwhile.
	// Ledger.AttemptBound does not limit these retries, and they block the message's group or Kafka key.
	// So return a plain error if waiting cannot help, for example if the payload was deleted.
	//
	// If you change what it returns, duplicates of earlier messages are dead-lettered as key reuse. None runs again.
	Compare func(ctx context.Context, m *queue.Message) (any, error)

	// Backoff is the delay after the first failed attempt. It doubles up to BackoffMax, and jitter takes off up to
	// half. Defaults 1 s and 10 min, so the default Ledger.AttemptBound of 25 lasts 78 to 157 minutes.
	Backoff, BackoffMax time.Duration
	// PendingBound is how long a message waits for an unknown outcome before it is dead-lettered.
	// Its record still needs attention then. Default: the source's recommendation, or 24 h.
	PendingBound time.Duration
	// SkipPending dead-letters a group's first message at once if its outcome is unknown. Later messages may then take
	// effect before it. By default the group waits until the outcome is resolved or PendingBound is over.
	SkipPending bool

	// AcceptShortWindow allows a Ledger.Window that is shorter than the source's longest redelivery.
	// Late duplicates then run again. Set it to your reason, which is logged.
	AcceptShortWindow string
	// AcceptOlderThanWindow runs messages that have no record, and are older than the window or than 29 days.
	// If they have run before, they run again. Set it to your reason, which is logged.
	AcceptOlderThanWindow string

	// Reconciling tunes the reconciler, which lists and counts the records that need a person.
	// Under reconcile.LookUp and reconcile.Void it also asks the provider.
	Reconciling reconcile.Config
	// MaxHalfDone limits the operations that an outage of the provider leaves between two steps, such as payouts whose
	// money is reserved. It counts for each worker process, across tenants. At the limit, only those operations run.
	// It bounds money, so it holds back healthy tenants too. Running handlers can add up to Workers to the count.
	// Default: no limit. docs/payouts.md explains the price.
	MaxHalfDone int
	// KeyLimit slows down tenants that create many keys. Use limit.New.
	KeyLimit KeyLimiter
	// Start adds values, such as a span, to the contexts of a delivery. It is called once, before the claim.
	Start func(ctx context.Context, m *queue.Message) context.Context
}

const defaultWorkers = 16

func (c Config) withDefaults() Config {
	var source queue.Traits
	if c.Source != nil {
		source = c.Source.Describe()
	}
	if c.Key.isZero() {
		c.Key = KeyAttribute(queue.DefaultKeyAttribute)
	}
	if c.CreatedAt.read == nil && c.CreatedAt.problem == nil {
		c.CreatedAt = CreatedAtAttribute(queue.DefaultCreatedAtAttribute)
	}
	c.Workers = cmp.Or(c.Workers, defaultWorkers)
	c.Backoff = cmp.Or(c.Backoff, time.Second)
	c.BackoffMax = cmp.Or(c.BackoffMax, max(10*time.Minute, c.Backoff))
	c.PendingBound = cmp.Or(c.PendingBound, source.PendingBound, 24*time.Hour)
	c.Logger = cmp.Or(c.Logger, slog.Default())
	c.Timeout = cmp.Or(c.Timeout, defaultTimeout)
	c.Drain = cmp.Or(c.Drain, worker.DefaultDrain)

	l := &c.Ledger
	l.Window = cmp.Or(l.Window, defaultWindow(source))
	l.Source = cmp.Or(l.Source, defaultSource(source, c.Tenant))
	l.Logger = cmp.Or(l.Logger, c.Logger)
	// Volatile, Select and Compare imply JSON, whoever decodes the body.
	f := &l.Fingerprint
	if c.Handler.format == fingerprint.Raw && len(f.Volatile) == 0 && f.Select == "" && c.Compare == nil {
		f.Format = fingerprint.Raw
	}
	return c
}

// defaultWindow is never shorter for one source than for another. Otherwise a move to another broker, or a longer
// retention, would let finished work run again.
func defaultWindow(source queue.Traits) time.Duration { return max(source.Window, rules.DefaultWindow) }

// defaultSource tells apart the consumers of one operation that may pay at different providers.
func defaultSource(source queue.Traits, tenant Tenant) string {
	if source.Name == "" || tenant.fixed == "" {
		return source.Name
	}
	return source.Name + " for the tenant " + tenant.fixed
}

// operationProblems finds the wrong settings of one operation.
func (c Config) operationProblems() (p setting.Problems) {
	p.If(c.Handler.decode == nil, "Handler is empty; pass a function that is not nil to Call, Job, JSON, Decode or Raw")
	plan := engine.PlanOf(c.Recovery)
	p = append(p, plan.Check(c.Ledger.Transactional))
	cannotList := c.Store != nil && c.Store.Describe().List == nil
	p.If(plan.Finders != nil && cannotList, "%s must find interrupted operations, but the store %T "+
		"cannot list its records; set List in its store.Traits", plan.Name, c.Store)
	p.If(c.Handler.job && plan.NeedsSteps, "%s protects only effects inside steps, and a Job has none; "+
		"use consumer.Call, or choose dedupe.AtLeastOnce or dedupe.AtMostOnce", plan.Name)
	if c.Handler.call && plan.Finders != nil && plan.Err == nil {
		_, covered := plan.Finders.Covers(c.Operation, c.Operation)
		p.If(!covered, "the Call has no finder; pass the function itself, as in reconcile.%s(maxLatency, find)",
			plan.Name)
	}
	p.If(plan.Finders != nil && c.Source != nil && c.Ledger.Source == "", "the source %T has no name, so its finders "+
		"could be asked about another queue's payments; name the queue in Ledger.Source", c.Source)
	err := dedupe.Key{Tenant: c.Tenant.fixed, Operation: c.Operation, ID: "k"}.Validate("")
	p.If(c.Operation == "", "Operation is empty; name the work, for example refund")
	p.If(c.Operation != "" && err != nil, "no key can have this operation and tenant: %w", err)
	p.If(c.Key.problem != nil, "Key: %w", c.Key.problem)
	p.If(c.Tenant.problem != nil, "Tenant: %w", c.Tenant.problem)
	p.If(c.CreatedAt.problem != nil, "CreatedAt: %w", c.CreatedAt.problem)

	p = append(p, checkTimeout(c.Timeout))
	return p
}

// sharedProblems finds the wrong settings that no route can replace.
func (c Config) sharedProblems() (p setting.Problems) {
	p.Duration("Backoff", c.Backoff)
	p.Duration("BackoffMax", c.BackoffMax)
	p.Duration("PendingBound", c.PendingBound)
	p.If(c.BackoffMax < c.Backoff, "BackoffMax (%v) is below Backoff (%v)", c.BackoffMax, c.Backoff)
	return p
}
