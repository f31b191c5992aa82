package dedupe

import (
	"log/slog"
	"maps"
	"slices"
	"time"
)

// SchemaVersion is the version of [Record] that this release writes. A record of a newer version is left alone:
// see [ErrNewerSchema].
const SchemaVersion = 1

// State says where an operation stands. Expiry is not a state, because it depends on the time: see [Rules.ExpiredAt].
type State uint8

// The states. Stores keep their names, not their numbers.
const (
	StateAbsent     State = iota // nothing stored: the zero value
	StateInProgress              // claimed; the owner is presumed alive until LockedUntil
	StateReleased                // not running; the same request may claim it again
	StateCompleted               // took effect; the result is replayed
	StateFailed                  // ended for good without an effect; the failure is replayed
	StateUnknown                 // the effect may have happened; a reconciler or a person must find out
)

// String gives the state's name as documented and stored.
func (s State) String() string {
	return nameOf(s, "absent", "in_progress", "released", "completed", "failed", "unknown")
}

// nameOf returns names[i], or "invalid" if there is none.
func nameOf[T ~uint8](i T, names ...string) string {
	if int(i) < len(names) {
		return names[i]
	}
	return "invalid"
}

// ParseState is the inverse of [State.String]; ok is false for anything else.
func ParseState(s string) (state State, ok bool) {
	for st := StateAbsent; st <= StateUnknown; st++ {
		if st.String() == s {
			return st, true
		}
	}
	return StateAbsent, false
}

// Mode decides what happens when a worker dies or a handler returns a plain error.
// It has no default, because a wrong guess either pays twice or strands work.
type Mode uint8

// The recovery modes.
const (
	// Rerun runs the handler again. Use it if the handler is idempotent, or writes only in the completion's
	// transaction.
	Rerun Mode = iota + 1
	// RerunUnlessBegun runs the handler again if it had begun no effect. Otherwise the outcome is unknown. Use it if
	// the handler calls [Operation.Begin] before each effect.
	RerunUnlessBegun
	// Reconcile always treats the outcome as unknown. Use it if the handler has effects and does not call Begin.
	Reconcile
)

// String gives the mode's name as documented and stored.
func (m Mode) String() string { return nameOf(m-1, "rerun", "rerun_unless_begun", "reconcile") }

// ParseMode is the inverse of [Mode.String]; ok is false for anything else.
func ParseMode(s string) (mode Mode, ok bool) {
	for m := Rerun; m <= Reconcile; m++ {
		if m.String() == s {
			return m, true
		}
	}
	return 0, false
}

// A Role says what a completion means. The two roles never share a record: a worker would take "accepted" for
// "performed", and skip the work.
type Role string

// The roles. Their values are stored.
const (
	RolePerform Role = ""       // a consumer, or [Do]
	RoleAccept  Role = "accept" // an HTTP edge (see [Ledger.EdgeRequest]) or a producer
)

// Attention says why a record is on the attention list, which reconcilers and operators read.
// Only a completion, a failure or an operator's dismissal clears it, so that a retry cannot hide the problem.
type Attention uint8

// The reasons for attention are bit flags.
const (
	AttentionExhausted Attention = 1 << iota // the attempts are used up, or no message came for the next one
	AttentionUnknown                         // the outcome is or was unknown
	// AttentionDeclined marks an unknown record that only a person can resolve: the provider has declined it, but an
	// earlier attempt may have taken effect. It ends with the state.
	AttentionDeclined
)

// A Mark says that the owner was about to perform an effect: it is written before the effect.
type Mark struct {
	Step   string    // the name given to Begin
	At     time.Time // when, to the millisecond
	Undone bool      // the handler declared that this step has no effect (any more)
}

// A Result is what a completed operation returned. Duplicates are answered with it.
//
// A [Record] holds the stored form, whose Body may be encoded or kept elsewhere. Read it with [Ledger.Result].
type Result struct {
	Status      int // an application or HTTP status; 0 if there is none
	ContentType string
	Headers     map[string]string // by allow list; never Set-Cookie, Date or hop-by-hop ones
	Body        []byte            // kept byte for byte
	// Omitted says why Body was not stored, for example "too_large". The operation is completed anyway.
	Omitted string
	// Replay says whether duplicates get this Body.
	Replay Replay
	// ValidUntil is when Body goes stale, as a signed URL does. Zero means never.
	ValidUntil time.Time
	// Outgoing are the messages to send once the operation has completed. Handlers add them with package outbox. Only
	// reconcilers and operators set this field themselves.
	Outgoing []Outgoing

	// Encoding names what was done to Body, in that order, joined by "+": "gzip", the codec's name, or both.
	Encoding string
	// Size is the length of Body before encoding, or 0 without an Encoding.
	Size int
	// Blob is the encoded Body's id in a blob store: see package results. BlobDigest is its SHA-256.
	Blob       string
	BlobDigest []byte

	// Unavailable means that the blob is missing or damaged. Only [Ledger.Result] sets it; it is never stored.
	Unavailable bool
}

// Replay says how the duplicates of a completed operation are answered. They never run the handler.
type Replay string

// The ways to replay. Their values are stored.
const (
	ReplayStored      Replay = ""           // with the stored body
	ReplayRegenerated Replay = "regenerate" // with a body that package results makes again; none is stored
	ReplayNever       Replay = "never"      // without a body, which is not stored; for a one-time token, say
)

// A Record is everything that is stored about one operation. Times are in UTC, to the millisecond; zero means unset.
//
// A store may use any encoding that returns an equal record. Nil slices and maps differ from empty ones, which
// encoding/gob loses. Strings may hold any bytes, which encoding/json loses: encode them as bytes, and refuse keys that
// are not UTF-8 with [ErrMalformedKey].
type Record struct {
	Schema        int
	Key           Key
	Fingerprint   string // digest of the first request; empty only after an operator's forget
	RedirectedTo  string // digest of the request after a 307 or 308; [Claim].Unaddressed until it arrives
	Role          Role   // of the request that Fingerprint belongs to
	State         State
	Mode          Mode   // of the last claim; it decides whether an abandoned run is repeated
	Transactional bool   // the last run commits its effect together with the completion
	Revision      string // random and new with every write
	Owner         string // the token of the last claim; survives release and resolution
	Fence         int64  // rises with every claim, even after expiry; for downstream systems
	Attempt       int    // the number of claims that count towards the attempt bound
	Trace         string // the trace of the last claim, so that duplicates can link to it
	Generation    int    // part of downstream keys; raised by a reconciler that voids the older ones
	KeyEpoch      int    // part of downstream keys; raised for a new run after a known outcome
	ExhaustedBy   string // the message that used up the attempts: its redelivery does not run again
	ReplyEpoch    int    // tells the runs apart when messages are marked as sent; raised by a release or forget
	Marks         []Mark
	Result        *Result // of a completed operation, or of a failure: see [Handler]
	Reason        string  // the stored failure, or why it was released or is unknown

	LockedUntil  time.Time // the end of the owner's lease
	OwnerWroteAt time.Time // the owner's last write: see [Record.AskFrom]
	TakenBy      string    // the token of the reconciler that has taken the record
	TakenUntil   time.Time // the end of that reconciler's lease
	Questions    int       // how often a reconciler took it since its outcome became unknown

	Outgoing     int       // how many messages the result carries
	DispatchedAt time.Time // when they were sent; zero until then

	Window         time.Duration // the longest window of any ledger that claimed it
	MayHaveEffect  bool          // an earlier attempt may have had, or may still get, an effect
	NeedsAttention Attention     // not 0 while the record is on the attention list
	AttentionAt    time.Time     // when it began, or will begin, to need attention

	// FirstAttemptAt is when the current series of attempts began. A reconciler's or operator's release ends a series.
	FirstAttemptAt time.Time
	CreatedAt      time.Time
	ClaimedAt      time.Time
	ExpiresAt      time.Time // rounded up to whole seconds, as DynamoDB's TTL needs
}

// Clone returns a deep copy.
func (r Record) Clone() (c Record) {
	CopyRecord(&c, &r)
	return c
}

// CopyRecord is [Record.Clone] for a store's hot path: it puts no record on the stack.
func CopyRecord(to, from *Record) {
	*to = *from
	to.Marks, to.Result = slices.Clone(from.Marks), cloneResult(from.Result)
}

func clone(r *Record) *Record {
	c := new(Record)
	CopyRecord(c, r)
	return c
}

func cloneResult(r *Result) *Result {
	if r == nil {
		return nil
	}
	c := *r
	unshare(&c)
	return &c
}

// unshare gives a result its own slices and maps.
func unshare(r *Result) {
	r.Body = slices.Clone(r.Body)
	r.Headers = maps.Clone(r.Headers)
	r.BlobDigest = slices.Clone(r.BlobDigest)
	r.Outgoing = slices.Clone(r.Outgoing)
	for i := range r.Outgoing {
		o := &r.Outgoing[i]
		o.Attributes, o.Body = maps.Clone(o.Attributes), slices.Clone(o.Body)
	}
}

// AskFrom returns the earliest time at which the provider's answer can be trusted. That is wait after the end of the
// lease or after the owner's last write, whichever is later. wait must exceed the skew margin plus the provider's
// timeout, so that no request is still in flight.
func (r Record) AskFrom(wait time.Duration) time.Time {
	from := r.LockedUntil
	if r.OwnerWroteAt.After(from) {
		from = r.OwnerWroteAt
	}
	return from.Add(wait)
}

// Undispatched reports whether the operation took effect and its messages are still to be sent.
func (r Record) Undispatched() bool {
	return r.State == StateCompleted && r.Outgoing > 0 && r.DispatchedAt.IsZero()
}

// redacted returns the fields that a caller with a different request may see.
func redacted(r *Record) *Record {
	return &Record{
		Schema: r.Schema, Key: r.Key, Role: r.Role, State: r.State, Attempt: r.Attempt,
		LockedUntil: r.LockedUntil, CreatedAt: r.CreatedAt, ClaimedAt: r.ClaimedAt, ExpiresAt: r.ExpiresAt,
	}
}

// OpenMarks lists the steps that were begun and not declared undone, in the order of their marks.
func (r Record) OpenMarks() []string {
	var open []string
	for _, m := range r.Marks {
		if !m.Undone {
			open = append(open, m.Step)
		}
	}
	return open
}

func countOpen(marks []Mark) (n int) {
	for _, m := range marks {
		if !m.Undone {
			n++
		}
	}
	return n
}

func markIndex(marks []Mark, step string) int {
	return slices.IndexFunc(marks, func(m Mark) bool { return m.Step == step })
}

// LogValue implements [slog.LogValuer]. It keeps the key's ID and the result out of logs.
func (r Record) LogValue() slog.Value {
	return slog.GroupValue(
		slog.Any("key", r.Key), slog.String("state", r.State.String()), slog.String("mode", r.Mode.String()),
		slog.String("revision", r.Revision), slog.Int("attempt", r.Attempt), slog.String("reason", r.Reason),
	)
}
