package consumer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/dedupe/fingerprint"
	"github.com/claimonce/claimonce/dedupe/outbox"
	"github.com/claimonce/claimonce/dedupe/reconcile"
	"github.com/claimonce/claimonce/queue"
)

// Names of attributes and headers.
const (
	DefaultKeyAttribute       = "Idempotency-Key"
	DefaultCreatedAtAttribute = "Operation-Created-At"
)

// Config are the settings of a [Consumer]. The zero value of every field but OnAbandoned means its default.
type Config struct {
	// OnAbandoned says what may be done with an operation whose worker vanished or whose handler returned a plain
	// error. Required: see dedupe.Rerun, dedupe.RerunUnlessBegun and dedupe.Reconcile.
	OnAbandoned dedupe.Mode
	// DownstreamMemory is how long the provider remembers an idempotency key, or dedupe.Forever. After that time, an
	// operation that may have taken effect becomes unknown and does not run again. In mode Rerun, Begin requires it.
	DownstreamMemory time.Duration

	// KeyAttribute is the name of the message attribute or header that holds the operation's key, compared without
	// regard to ASCII case. Default "Idempotency-Key". Naming an attribute that holds a trace or request id makes
	// every attempt of a producer an operation of its own.
	KeyAttribute string
	// MessageIDAsKey takes the broker's message id as the key instead, for queues whose producers send no keys. It
	// recognises redelivery and nothing more: a producer that sends again after a time-out, a redrive by copying, or
	// the same work from a second queue has another id and takes effect again. KeyAttribute is then not looked at, and
	// the key stands in logs, where it is the message's id. It is not for Kafka, whose ids are positions: a topic that is made anew has the same again.
	MessageIDAsKey bool
	// OldKeyAttribute is looked at where KeyAttribute is absent, for a migration, for example
	// "X-Idempotency-Key". Default: none.
	OldKeyAttribute string
	// Tenant says where the tenant comes from. Default: one system of one tenant.
	Tenant Tenant
	// CreatedAtAttribute holds when the producer made the operation, in RFC 3339. Where a message has none, its
	// age is told by the broker's time. Default "Operation-Created-At".
	CreatedAtAttribute string

	// Workers is how many handlers run at a time. Default 16. At most Workers + 10 messages are held.
	Workers int
	// Drain is how long running handlers may go on after the context of Run has ended, before their own contexts
	// end with dedupe.ErrDraining. Default 25 s. Handlers that ignore that, or a store that is out, take Run some
	// eight seconds more, and a broker that is out up to ten: let whoever kills the process wait for 45 s, or lower this.
	Drain time.Duration
	// StallAfter is for how long nothing may move, although there is something to do, before [Health].Stalled says so. Default 5 min, at least 2 min; a minute more than
	// Ledger.Lease if that is longer.
	StallAfter time.Duration
	// Backoff is the delay after an operation's first failed attempt. It doubles with each attempt, up to BackoffMax.
	// Jitter shortens each delay by at most half. Defaults 1 s and 10 min: the default 25 attempts then take between
	// 78 and 157 minutes. To give up sooner, lower Ledger.AttemptBound.
	Backoff, BackoffMax time.Duration
	// PendingBackoff is how long a message stays away whose operation's outcome is unknown; it grows with the time
	// since then, to PendingBackoffMax, plus up to a tenth. Defaults 30 s and 1 h. With a Reconciler that is going to ask, it stays
	// away until the next question is likely answered instead, so that it is received once for each question.
	PendingBackoff, PendingBackoffMax time.Duration
	// PendingBound is how long a message waits for an unknown outcome before it is dead-lettered with the reason
	// outcome_pending; its record stays listed. Default what the source recommends, else 24 h. One that is delivered for the first time later than that, for example since it was
	// moved back from the dead letters, still waits for the Reconciler's next answer, if that is going to ask.
	PendingBound time.Duration
	// PendingGroups says what a group does whose head's outcome is unknown: the rest of it waits with it, or goes on without it.
	// It concerns messages with a [Message].Group only. Default PendingBlock.
	PendingGroups PendingGroups

	// KeyLimit slows down tenants that make many new keys, for example package limit's. Messages of known keys pass at once, at the price of a read while their tenant is over
	// its limit. One that would make a key waits here for up to ten seconds, if few do; else it goes back for as long as its tenant needs for those before it, so that
	// it is received a few times only. No attempt is counted for that. Other tenants go on. Default: none.
	KeyLimit KeyLimiter

	// Sender sends what handlers give to [outbox.Send], after the completion and before the ack, for example by adapters/sqs or adapters/kafka. An
	// error sends the message that asked for it back, from Backoff to PendingBackoffMax, and all are sent again on the next delivery, with the
	// same ids, while the handler is not run; after PendingBound it is dead-lettered with the reason outgoing_unsent. It is given 30 s. It becomes Ledger.Outbox. Default: none, and
	// handlers cannot send.
	Sender outbox.Sender

	// Reconciler finds out what became of operations whose outcome is unknown. With it Run settles them beside the messages, with the
	// settings of Reconcile, of which ProviderTimeout and AskAfter are required; its Logger defaults to the consumer's.
	// A message whose outcome is pending tells it at once. Default: none, and people settle them.
	Reconciler reconcile.Reconciler
	Reconcile  reconcile.Config

	// AcceptShortWindow accepts a window shorter than the source's longest redelivery, with the reason, which is
	// logged. Copies that come later than the window then run again.
	AcceptShortWindow string
	// AcceptOlderThanWindow runs messages that are older than the window, with the reason, which is logged.
	AcceptOlderThanWindow string

	// ObserveOnly, if not empty, is why this consumer only watches; it is logged at the start. Every message's handler is
	// run on each delivery, as if there were no records, and duplicates take effect: for handlers that run without
	// claimonce today. See the package's section on it.
	ObserveOnly string

	// Ledger holds the other settings of the ledger. Its OnAbandoned may stay unset; its Window defaults to what
	// the source recommends, its OutcomeTimeout to 5 s, its Fingerprint to what fits the handler.
	Ledger dedupe.Config

	// Logger gets what a person should hear of; keys are logged as hashes, payloads never. Default: none.
	// The ledger, reconciler, source, store and sender use it too, unless they have their own: see [LogInheritor].
	Logger *slog.Logger
	// Start gives the context that a message's claim, handler and answer have, and Observe in the end: for example one with a span. It is called
	// once for each delivery that is started, before its claim. Of what it returns only the values count. Default: none.
	Start func(ctx context.Context, m *queue.Message) context.Context
	// Observe is told what became of each delivery. It is called from many goroutines and must not block.
	Observe func(context.Context, Event)
}

// Tenant says where a message's tenant comes from.
type Tenant struct {
	attribute, fixed string
	unnamed          bool
}

// TenantAttribute takes the tenant from a message attribute or header. A message without it is refused like one without a
// key. Use it only where the attribute comes from a trusted producer: whoever sets it reaches that tenant's keys.
func TenantAttribute(name string) Tenant { return Tenant{attribute: name, unnamed: name == ""} }

// FixedTenant gives all messages one tenant.
func FixedTenant(tenant string) Tenant { return Tenant{fixed: tenant, unnamed: tenant == ""} }

func (c Config) withDefaults(src queue.Source, h Handler) Config {
	def := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	def(&c.Drain, 25*time.Second)
	def(&c.StallAfter, 5*time.Minute)
	def(&c.Backoff, time.Second)
	def(&c.BackoffMax, max(10*time.Minute, c.Backoff))
	def(&c.PendingBackoff, 30*time.Second)
	def(&c.PendingBackoffMax, max(time.Hour, c.PendingBackoff))
	if src != nil {
		def(&c.PendingBound, src.Describe().PendingBound)
	}
	def(&c.PendingBound, 24*time.Hour)
	def(&c.Ledger.OutcomeTimeout, 5*time.Second)
	if src != nil {
		def(&c.Ledger.Window, src.Describe().Window)
	}
	if c.Workers == 0 {
		c.Workers = 16
	}
	if c.KeyAttribute == "" {
		c.KeyAttribute = DefaultKeyAttribute
	}
	if c.CreatedAtAttribute == "" {
		c.CreatedAtAttribute = DefaultCreatedAtAttribute
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if c.Ledger.Logger == nil {
		c.Ledger.Logger = c.Logger
	}
	if c.Reconcile.Logger == nil {
		c.Reconcile.Logger = c.Logger
	}
	if c.Ledger.Outbox == nil {
		c.Ledger.Outbox, c.Sender = outbox.New(c.Sender), nil
	}
	if c.Ledger.OnAbandoned == 0 {
		c.Ledger.OnAbandoned = c.OnAbandoned
	}
	def(&c.Ledger.DownstreamMemory, c.DownstreamMemory)
	// Volatile and Select speak of JSON, whoever decodes it.
	if f := c.Ledger.Fingerprint; h.format == fingerprint.Raw && len(f.Volatile) == 0 && f.Select == "" {
		c.Ledger.Fingerprint.Format = fingerprint.Raw
	}
	return c
}

// Beyond these a sum overflows, or no machine has the memory.
const (
	longest     = 100 * 366 * 24 * time.Hour
	mostWorkers = 100_000
)

func (c Config) validate() error {
	var errs []error
	bad := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	for _, d := range []struct {
		name  string
		value time.Duration
	}{
		{"Drain", c.Drain},
		{"StallAfter", c.StallAfter},
		{"Backoff", c.Backoff},
		{"BackoffMax", c.BackoffMax},
		{"PendingBackoff", c.PendingBackoff},
		{"PendingBackoffMax", c.PendingBackoffMax},
		{"PendingBound", c.PendingBound},
	} {
		bad(d.value <= 0, "%s is %v; it must be positive (0 means the default)", d.name, d.value)
		bad(d.value > longest, "%s is %v; it must be at most a hundred years", d.name, d.value)
	}
	// A message that fails alone, or a call that hangs, rightly takes as long.
	bad(c.StallAfter > 0 && c.StallAfter < 2*time.Minute, "StallAfter is %v; it must be at least 2m", c.StallAfter)
	bad(c.MessageIDAsKey && (c.KeyAttribute != DefaultKeyAttribute || c.OldKeyAttribute != ""), "MessageIDAsKey excludes KeyAttribute and OldKeyAttribute")
	bad(c.PendingGroups > PendingSkip, "PendingGroups is %v; it must be PendingBlock or PendingSkip", c.PendingGroups)
	bad(c.Workers < 0, "Workers is %d; it must be positive (0 means the default)", c.Workers)
	bad(c.Workers > mostWorkers, "Workers is %d; it must be at most %d: start more processes", c.Workers, mostWorkers)
	// Most likely a variable that was not set: all tenants would share one scope.
	bad(c.Tenant.unnamed, "Tenant is set to an empty name; leave Tenant out for a system of one tenant")
	bad(c.BackoffMax < c.Backoff, "BackoffMax (%v) is below Backoff (%v)", c.BackoffMax, c.Backoff)
	bad(c.PendingBackoffMax < c.PendingBackoff, "PendingBackoffMax (%v) is below PendingBackoff (%v)", c.PendingBackoffMax, c.PendingBackoff)
	bad(c.Reconciler == nil && (c.Reconcile.AskAfter != 0 || c.Reconcile.ProviderTimeout != 0), "Reconcile is set without a Reconciler")
	bad(c.Sender != nil, "Sender and Ledger.Outbox are both set; set the former only")
	bad(c.Ledger.OnAbandoned != c.OnAbandoned && c.OnAbandoned != 0, "Ledger.OnAbandoned (%v) and OnAbandoned (%v) differ; set the latter only",
		c.Ledger.OnAbandoned, c.OnAbandoned)
	bad(c.Ledger.DownstreamMemory != c.DownstreamMemory && c.DownstreamMemory != 0,
		"Ledger.DownstreamMemory (%v) and DownstreamMemory (%v) differ; set the latter only",
		c.Ledger.DownstreamMemory, c.DownstreamMemory)
	errs = append(errs, c.validateObserveOnly())
	return errors.Join(errs...)
}

// validateObserveOnly: what is to follow from a record cannot follow from one that decides nothing.
func (c Config) validateObserveOnly() error {
	if c.ObserveOnly == "" {
		return nil
	}
	var errs []error
	for _, no := range []struct {
		set  bool
		what string
	}{
		{c.Ledger.Outbox != nil, "Sender: messages wait for a completion, which may not be written; let the handler send as it does today"},
		{c.KeyLimit != nil, "KeyLimit: it would keep handlers from running"},
		{c.Reconciler != nil, "Reconciler: what a handler that runs on each delivery leaves open is not settled by asking once"},
		{c.Ledger.Transactional, "Ledger.Transactional: a run that only watches commits nothing together with its record"},
	} {
		if no.set {
			errs = append(errs, fmt.Errorf("ObserveOnly excludes %s", no.what))
		}
	}
	return errors.Join(errs...)
}
