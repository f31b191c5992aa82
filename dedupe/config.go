package dedupe

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/claimonce/claimonce/dedupe/fingerprint"
)

// Config are the settings of a [Ledger]. The zero value of every field but OnAbandoned means its default.
type Config struct {
	// OnAbandoned says what may be done with an operation whose worker vanished or whose handler returned a
	// plain error. Required: see [Rerun], [RerunUnlessBegun] and [Reconcile]. It is kept in the record by a claim, and what is
	// found abandoned goes by its record: in a ledger that never claims, as an operator's, the value decides nothing.
	OnAbandoned Mode

	// Window is how long an outcome is remembered, counted from the outcome. It must be longer than the longest
	// time after which a message can still come back. Default 29 days: SQS can keep a message for 14 days, and a
	// FIFO dead-letter queue for 14 more.
	Window time.Duration
	// FailedWindow is how long a failure is remembered. Shorter than the time after which a message can still come back, a late
	// copy of one that failed runs again, which is no second effect: failed means that there was none. Default: Window.
	FailedWindow time.Duration
	// Lease is how long an owner is presumed alive after its last write. Default 60 s.
	Lease time.Duration
	// RenewEvery is how often a running owner renews its lease; at most a third of Lease. Default Lease / 3.
	RenewEvery time.Duration
	// OwnerMargin is how long before its lease ends an owner stops trusting it. Default Lease / 12.
	OwnerMargin time.Duration
	// SkewMargin is how far the clocks of two workers may differ; at least 2 s. Default 5 s.
	SkewMargin time.Duration
	// AttemptBound is how many attempts an operation has before it is exhausted. Default 25.
	AttemptBound int
	// AttentionAfter is how long a released operation waits for its next attempt before it needs attention, which is written into its
	// record; the scan of package reconcile lists it then. Default 24 h.
	AttentionAfter time.Duration
	// DownstreamMemory is how long the provider remembers an idempotency key, or [Forever]. If an attempt may have had
	// an effect and this time has passed, the operation becomes unknown instead of running again.
	// In mode Rerun, [Operation.Begin] requires it. In the other modes the default is Forever.
	DownstreamMemory time.Duration
	// Transactional declares that handlers have no effect but the writes that they give to [Together], which are committed with
	// the completion or not at all: an attempt that ended leaves no doubt then. For mode Rerun only.
	Transactional bool
	// Sender sends the messages of a completed operation: see [Operation.Send]. Default: none, and handlers cannot send.
	Sender Sender
	// OutcomeTimeout is how long an outcome is still tried to be written after the context of the run has ended.
	// Default 25 s.
	OutcomeTimeout time.Duration

	// MaxResult is the largest Result.Body that a record holds, in bytes, after compression; a larger one goes to Blobs, or
	// is left out if there is none, and the operation completed all the same. Default 256 KiB.
	MaxResult int
	// Blobs keeps bodies larger than MaxResult. One that it does not take within half a Lease is left out, and the operation completed all
	// the same. Default: none.
	Blobs BlobStore
	// Codec seals bodies of results and of outgoing messages before they are stored, for example by encryption. A body that it
	// cannot seal is left out and never stored as it is. A stored body that is not sealed is refused. Default: none.
	Codec Codec
	// AcceptUnsealed replays and sends unsealed bodies although Codec is set. Use it for one Window after you add a
	// Codec. Meanwhile, anyone who can write to the store can forge results and messages.
	AcceptUnsealed bool
	// Regenerate makes the result of a completed operation anew, for those that are not to be replayed as they were: see
	// [ReplayRegenerated] and [Operation.ValidUntil]. rec is the record; its key finds the business record. An error goes to whoever
	// asked for the result. Default: such a result is answered without its body.
	Regenerate func(ctx context.Context, rec Record) (Result, error)
	// ReplayHeaders are the names of result headers that are stored and replayed, beside Content-Language,
	// ETag, Last-Modified and Location. Set-Cookie, Date and hop-by-hop ones are refused.
	ReplayHeaders []string
	// KeyCharacters are allowed in keys beside A-Z a-z 0-9 _ -.
	KeyCharacters string
	// Fingerprint is how requests are told apart. Default: strict JSON, every member counts.
	// Set its Secret if requests hold card numbers or other data that can be guessed: see docs/security.md.
	Fingerprint fingerprint.Config

	// Logger gets incidents and refusals; keys are logged as hashes. Default: none.
	Logger *slog.Logger
	// Trace names the trace of whoever claims, as text of at most 128 bytes, "" for none. It is kept in the record, 55 bytes for a W3C traceparent,
	// so that duplicates can be linked to the run that they repeat: see Observation.Trace. Never part of the key. Default: none.
	Trace func(context.Context) string
	// Observe is told of every decision, renewals too: one that failed has the event "renew" and an Err. It is waited for, is
	// called from many goroutines, each its own, and must not block. A panic in it is logged and goes no further.
	Observe func(context.Context, Observation)
}

// An Observation is one decision, for metrics and logs.
type Observation struct {
	Key         Key
	Fingerprint string // empty unless it was made with a secret: see [fingerprint.Keyed]
	Event       string
	From, To    State
	Outcome     Outcome
	Note        Note
	Attempt     int
	Status      int           // of a completed operation's result
	Trace       string        // of the run that the record is of, as [Config].Trace named it: of a duplicate, the run that it repeats
	Duration    time.Duration // since the claim, for outcomes of a run
	StoreTime   time.Duration // for which the store was waited for, repeats and the pauses between them included; 0 if it was not asked
	Operator    string        // who decided, for an operator's resolve or override
	Reason      string        // of a resolve or an override
	Resend      string        // of an override: who sends the message again
	Err         error         // the store failed, so that it is open what was written; Outcome is 0 and To is From
}

// DefaultAttemptBound is the default of [Config].AttemptBound. With the consumer's default back-off, these attempts
// outlast a provider outage of an hour.
const DefaultAttemptBound = 25

const (
	minSkewMargin    = 2 * time.Second
	defaultMaxResult = 256 << 10
)

func (c Config) withDefaults() Config {
	set := func(d *time.Duration, v time.Duration) {
		if *d == 0 {
			*d = v
		}
	}
	set(&c.Window, 29*24*time.Hour)
	set(&c.Lease, time.Minute)
	set(&c.RenewEvery, c.Lease/3)
	set(&c.OwnerMargin, c.Lease/12)
	set(&c.SkewMargin, 5*time.Second)
	set(&c.AttentionAfter, 24*time.Hour)
	set(&c.OutcomeTimeout, 25*time.Second)
	if c.AttemptBound == 0 {
		c.AttemptBound = DefaultAttemptBound
	}
	if c.MaxResult == 0 {
		c.MaxResult = defaultMaxResult
	}
	c.ReplayHeaders = slices.Clone(c.ReplayHeaders)
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

// errNoMode explains the three modes where they must be chosen.
var errNoMode = errors.New(`OnAbandoned is required, since a wrong guess either pays twice or strands work:
	Rerun             the handler is idempotent by itself, or commits its write in the completion's transaction: run it again
	RerunUnlessBegun  the handler calls Begin before each effect: run it again only if nothing was begun, else the outcome is unknown
	Reconcile         the handler has effects and keeps no marks: never run it again by itself, the outcome is unknown`)

var errNoMemory = fmt.Errorf("%w: mode Rerun relies on the provider to recognise step.Key(): "+
	"set DownstreamMemory to how long it remembers a key, or to dedupe.Forever", ErrSetup)

// Forever is the [Config].DownstreamMemory of a provider that never forgets an idempotency key.
const Forever time.Duration = longest

// longest is for any duration of a [Config]: three of them added to a date of today are still a date.
const longest = 100 * 366 * 24 * time.Hour

// validate reports every problem at once, relations between settings too.
func (c Config) validate() error {
	var errs []error
	bad := func(wrong bool, format string, args ...any) {
		if wrong {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	switch c.OnAbandoned {
	case Rerun, RerunUnlessBegun, Reconcile:
	default:
		errs = append(errs, errNoMode)
	}
	for _, d := range []struct {
		name  string
		value time.Duration
	}{
		{"Window", c.Window},
		{"Lease", c.Lease},
		{"RenewEvery", c.RenewEvery},
		{"OwnerMargin", c.OwnerMargin},
		{"AttentionAfter", c.AttentionAfter},
		{"OutcomeTimeout", c.OutcomeTimeout},
	} {
		bad(d.value <= 0, "%s is %v; it must be positive (0 means the default)", d.name, d.value)
	}
	for _, d := range []struct {
		name  string
		value time.Duration
	}{
		{"Window", c.Window},
		{"FailedWindow", c.FailedWindow},
		{"Lease", c.Lease},
		{"RenewEvery", c.RenewEvery},
		{"OwnerMargin", c.OwnerMargin},
		{"SkewMargin", c.SkewMargin},
		{"AttentionAfter", c.AttentionAfter},
		{"DownstreamMemory", c.DownstreamMemory},
		{"OutcomeTimeout", c.OutcomeTimeout},
	} {
		bad(d.value > longest, "%s is %v; it must be at most a hundred years, since such times are added up", d.name, d.value)
	}
	bad(c.SkewMargin < minSkewMargin, "SkewMargin is %v; below %v two healthy clocks can differ by more", c.SkewMargin, minSkewMargin)
	bad(c.RenewEvery > c.Lease/3, "RenewEvery is %v; it must be at most a third of Lease (%v), so that two renewals may fail", c.RenewEvery, c.Lease)
	bad(c.RenewEvery+c.OwnerMargin >= c.Lease, "RenewEvery (%v) and OwnerMargin (%v) together must be below Lease (%v), else a healthy owner loses it",
		c.RenewEvery, c.OwnerMargin, c.Lease)
	bad(c.Window <= c.Lease+2*c.SkewMargin, "Window (%v) must be longer than Lease and twice SkewMargin (%v)", c.Window, c.Lease+2*c.SkewMargin)
	bad(c.AttemptBound < 0, "AttemptBound is %d; it must be positive (0 means the default)", c.AttemptBound)
	bad(c.DownstreamMemory < 0, "DownstreamMemory is %v; it must be positive", c.DownstreamMemory)
	bad(c.Transactional && c.OnAbandoned != Rerun && c.OnAbandoned != 0,
		"Transactional goes with OnAbandoned Rerun, which is exactly once then, not with %v", c.OnAbandoned)
	bad(c.FailedWindow < 0, "FailedWindow is %v; leave it 0 to remember failures as long as results", c.FailedWindow)
	bad(c.FailedWindow > c.Window, "FailedWindow (%v) is longer than Window (%v)", c.FailedWindow, c.Window)
	bad(c.Codec != nil && !usableCodecName(c.Codec), "Codec.Name must be 1 to 32 characters of a-z 0-9 _ - and not gzip: it is stored with what was sealed")
	bad(c.MaxResult < 0, "MaxResult is %d; it must be positive (0 means the default)", c.MaxResult)
	errs = append(errs, validateExtra(c.KeyCharacters), validateHeaders(c.ReplayHeaders))
	return errors.Join(errs...)
}
