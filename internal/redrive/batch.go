package redrive

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/claimonce/claimonce/dedupe"
	"github.com/claimonce/claimonce/internal/bulkcall"
	"github.com/claimonce/claimonce/internal/triage"
	"github.com/claimonce/claimonce/queue"
	"github.com/claimonce/claimonce/store"
)

// A redrive has three stages. ReceiveDeadLetters reads the dead-letter queue, and previews each message that matches a
// filter. The operator confirms, and Apply sends each one back to its queue. Close releases the rest.

// A Redriver receives dead letters and sends them back. The fields are documented on admin.Redriver.
type Redriver struct {
	Name          string
	DeadLetters   queue.Source
	DestinationOf func(m *queue.Message) (string, error)
	Count         func(ctx context.Context) (int64, error)
	Send          func(ctx context.Context, m *queue.Message) error
	HoldTime      time.Duration // the visibility timeout; 0 if messages are held until Close, as on Kafka
	JoinTimeout   time.Duration // extra wait for the first message, for example to join a consumer group
	FIFO          bool
}

// commitsOffsets reports whether the source tracks its position with offsets, as Kafka does, instead of hiding each
// message for a time. Such a source holds its messages until it is closed.
func (r *Redriver) commitsOffsets() bool { return r.HoldTime <= 0 }

// A Batch holds the dead letters returned by one call to [Client.ReceiveDeadLetters]. It is not safe for
// concurrent use, except through [Batch.Apply].
//
// Invariants:
//   - A redrive or a discard never changes a record.
//   - A redrive removes a dead letter only after its copy has been sent, so an error or a crash cannot lose a message.
//   - No dead letter is sent or discarded before the audit trail has an entry for it.
//   - No dead letter is sent if its record now allows a second side effect that the preview did not show.
//   - No dead letter overtakes an earlier one in the same group whose redrive failed.
//   - Every received message is extended until it is settled, and Close releases those that remain.
type Batch struct {
	DeadLetters []DeadLetter // oldest first; redrive them in this order, or with Apply
	FilteredOut int          // how many dead letters were received but did not match the filter
	// UnknownOperation counts the received dead letters whose record cannot be read because their operation is not
	// known: the broker moved them itself, they have no Operation-Name attribute, and the filter has no default
	// operation. It is unrelated to the dead-letter reason of the same name, which a worker sets if it has no route.
	UnknownOperation int
	Destination      string    // the name of the destination, or a list of names; see [DeadLetter].Destination
	FIFO             bool      // on a FIFO queue, these dead letters may be blocking others in their groups
	HeldUntil        time.Time // when the dead letters become visible to others again; zero means at Close

	// Unread is the approximate number of dead letters that the poll did not receive. An empty receive does not prove
	// that the queue is empty, because another tool may be holding its messages.
	Unread   int64
	CountErr error // the error from counting the queue; if set, Unread is unknown
	// Unidentified counts the dead letters that were filtered out although they may have one of the filter's keys.
	Unidentified int
	// Unattributed counts the dead letters that were filtered out only because the matching error in their record may
	// be another request's; see [DeadLetter.OwnLastError].
	Unattributed int

	client   *Client
	redriver *Redriver
	filter   Filter
	received []*queue.Message // in order of arrival, including those that did not match
	reader   triage.RecordReader[*queue.Message, DeadLetter]

	mu      sync.Mutex // guards HeldUntil and the fields below
	settled map[*queue.Message]bool
	unsent  map[orderingKey]string // for each group, the id of the first dead letter whose redrive failed
}

const (
	defaultReceiveLimit = 50
	defaultIdleTimeout  = 5 * time.Second
	receiveBatchSize    = 10 // the maximum that SQS returns per receive
)

// ReceiveDeadLetters receives dead letters and previews the redrive of those that match filter, at a cost of one read
// each. The matches stay hidden from other consumers until you close the batch, which outlives ctx. The rest are
// nacked, unless the source commits offsets. If ctx has a deadline, only half of the remaining time is spent
// receiving, so that there is time left for the nacks even if the queue is long.
func (c *Client) ReceiveDeadLetters(
	ctx context.Context, redriver Redriver, filter Filter,
) (*Batch, error) {
	filter.Limit = cmp.Or(max(filter.Limit, 0), defaultReceiveLimit)
	filter.IdleTimeout = cmp.Or(max(filter.IdleTimeout, 0), defaultIdleTimeout)
	b := &Batch{Destination: redriver.Name, FIFO: redriver.FIFO, client: c, redriver: &redriver}
	b.filter = filter
	b.settled = map[*queue.Message]bool{}
	b.unsent = map[orderingKey]string{}
	if !redriver.commitsOffsets() {
		b.HeldUntil = time.Now().Add(redriver.HoldTime)
	}
	// Count first, so that dead letters that arrive after the poll are not reported as missed.
	total, err := b.count(ctx)
	b.CountErr = err
	advance, finish := c.startProgress(ProgressDeadLettersRead, filter.expectedReads(total))
	unmatched, err := b.receive(ctx, newDeadLetterMatcher(filter), advance)
	finish()
	if err != nil {
		return nil, errors.Join(err, b.Close(ctx))
	}
	b.release(ctx, unmatched, func() {})
	if b.CountErr == nil && total > b.Received() {
		b.Unread = total - b.Received()
		b.Recount(ctx)
	}
	b.restoreMessageGroupOrder()
	b.findSharedTopics(ctx, b.DeadLetters)
	return b, nil
}

// Received returns the number of dead letters that the poll read, whether or not they match the filter.
func (b *Batch) Received() int64 { return int64(len(b.DeadLetters) + b.FilteredOut) }

// Recount counts the queue's messages again and lowers Unread if the count has dropped. On error, Unread is unchanged.
// Call it only before the first redrive.
func (b *Batch) Recount(ctx context.Context) {
	if total, err := b.count(ctx); err == nil {
		b.Unread = min(b.Unread, max(0, total-b.Received()))
	}
}

func (b *Batch) count(ctx context.Context) (int64, error) {
	if b.redriver.Count == nil {
		return 0, nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return b.redriver.Count(ctx)
}

// sortChunkSize limits how far sorting can move a Kafka dead letter. Each dead letter that is redriven out of offset
// order must be listed in the offset commit, which has room for about this many entries.
const sortChunkSize = 10_000

// restoreMessageGroupOrder sorts the batch by send time. Dead letters can arrive in any order, but those of one message
// group or Kafka key should go back in the order in which they were produced.
//
// A FIFO queue's batch is already in order. Sorting could break that, because SQS resets the send time when it moves
// a message to a FIFO dead-letter queue.
func (b *Batch) restoreMessageGroupOrder() {
	if b.FIFO || len(b.DeadLetters) == 0 {
		return
	}
	n := len(b.DeadLetters)
	if b.redriver.commitsOffsets() {
		n = sortChunkSize
	}
	for chunk := range slices.Chunk(b.DeadLetters, n) {
		slices.SortStableFunc(chunk, func(x, y DeadLetter) int { return x.Message.SentAt.Compare(y.Message.SentAt) })
	}
}

// receive fills the batch and returns the messages that did not match. They are still held, because they would keep
// arriving if they were released during the poll.
func (b *Batch) receive(
	ctx context.Context, filter deadLetterMatcher, advance func(n int),
) (unmatched []*queue.Message, _ error) {
	seen := map[string]bool{}
	deadline, hasDeadline := ctx.Deadline()
	halfway := deadline.Add(-time.Until(deadline) / 2)
	idleAt := time.Now().Add(filter.IdleTimeout)
	if len(b.received) == 0 {
		idleAt = idleAt.Add(b.redriver.JoinTimeout)
	}
	for !filter.IsLimitReached(b) && time.Now().Before(idleAt) {
		if hasDeadline && time.Now().After(halfway) {
			break
		}
		messages, err := b.receiveUnseen(ctx, idleAt, filter.Limit-len(b.DeadLetters), seen)
		if err != nil {
			return nil, err
		}
		if len(messages) == 0 {
			continue
		}
		b.received = append(b.received, messages...)
		rest, err := b.addSelected(ctx, filter, messages)
		if err != nil {
			return nil, err
		}
		unmatched = append(unmatched, rest...)
		advance(len(messages))
		b.extendVisibilityIfDue(ctx) // This can take longer than IdleTimeout, so it must precede the next line.
		idleAt = time.Now().Add(filter.IdleTimeout)
	}
	return unmatched, nil
}

// receiveUnseen waits until idleAt for up to limit messages. It returns those whose ids are not in seen, and adds them.
func (b *Batch) receiveUnseen(
	ctx context.Context, idleAt time.Time, limit int, seen map[string]bool,
) (unseen []*queue.Message, _ error) {
	receiveCtx, cancel := context.WithDeadline(ctx, idleAt)
	defer cancel()
	size := receiveBatchSize
	if b.redriver.commitsOffsets() { // Kafka has no such limit, so take as many as can be previewed at once.
		size = bulkcall.MaxConcurrentKeys
	}
	messages, err := b.redriver.DeadLetters.Receive(receiveCtx, min(size, limit))
	if receiveCtx.Err() != nil {
		err = context.Cause(ctx) // nil if the queue is merely idle
	}
	for _, m := range messages {
		if !seen[m.ID] {
			seen[m.ID] = true
			unseen = append(unseen, m)
		}
	}
	return unseen, err
}

// addSelected previews the messages, adds those that match the filter to the batch in order, and returns the rest.
func (b *Batch) addSelected(
	ctx context.Context, filter deadLetterMatcher, messages []*queue.Message,
) (unmatched []*queue.Message, _ error) {
	previews, err := b.reader.ReadAll(ctx, messages,
		func(m *queue.Message) (DeadLetter, error) { return b.client.previewCandidate(ctx, filter, m) })
	if err != nil {
		return nil, err
	}
	for _, l := range previews {
		m := l.Message
		if l.LacksOperationName() && m.DeadLetterReason == "" && !hasOperationName(m) {
			b.UnknownOperation++
		}
		if filter.selects(l) {
			b.DeadLetters = append(b.DeadLetters, b.assignDestination(l))
			continue
		}
		unmatched = append(unmatched, m)
		b.FilteredOut++
		if filter.mayHaveKey(m) {
			b.Unidentified++
		}
		if filter.wouldSelect(l, l.possibleLastError()) {
			b.Unattributed++
		}
	}
	return unmatched, nil
}

// previewCandidate is like [Client.PreviewRedrive], but does not read the record if the message alone rules out a
// match. If the message has no tenant, only its record can put it in scope.
func (c *Client) previewCandidate(ctx context.Context, filter deadLetterMatcher, m *queue.Message) (DeadLetter, error) {
	matches := func(key dedupe.Key) bool { return filter.matches(key, m) }
	locator := newRecordLocator(filter.Filter, m)
	if !matches(locator.partialKey) && !slices.ContainsFunc(locator.candidateKeys, matches) {
		return DeadLetter{Message: m, Record: store.Record{Key: locator.partialKey}}, nil
	}
	return c.PreviewRedrive(ctx, filter.Filter, m)
}

// assignDestination sets the dead letter's destination. If there is none, the redrive is blocked regardless of the
// record's state.
func (b *Batch) assignDestination(l DeadLetter) DeadLetter {
	dest, err := b.Destination, error(nil)
	if b.redriver.DestinationOf != nil {
		dest, err = b.redriver.DestinationOf(l.Message)
	}
	switch {
	case err == nil:
		l.Destination = dest
		l.Precondition = triage.DescribeRedrivePrecondition(l.Record, dest, b.client.engine().Now())
	case l.Outcome != Blocked: // An already blocked dead letter keeps its more specific explanation.
		l.Outcome = Blocked
		l.Explanation = err.Error() + l.TrailingWarnings()
	}
	return l
}
